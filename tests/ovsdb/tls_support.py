"""What `test_tls.py` shares with other tests."""

import trustme

from ovenbird.ovsdb import Tls


def identity(directory, authority: trustme.CA, *names: str) -> Tls:
    directory.mkdir()
    certificate = authority.issue_cert(*names, common_name=names[0])
    certificate.private_key_pem.write_to_path(str(directory / "key.pem"))
    certificate.cert_chain_pems[0].write_to_path(str(directory / "cert.pem"))
    authority.cert_pem.write_to_path(str(directory / "ca.pem"))
    return Tls(directory / "key.pem", directory / "cert.pem", directory / "ca.pem")
