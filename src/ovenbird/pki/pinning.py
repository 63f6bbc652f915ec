"""Selects the CA certificates that a token vouches for from the response of a server that is not verified yet."""

from __future__ import annotations

import hashlib
import re
import ssl
from collections.abc import Collection
from contextlib import suppress

_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


def pinned_certificates(text: str, fingerprints: Collection[str]) -> str:
    """Return the certificates in a PEM text that have one of these fingerprints, or "".

    They are encoded again, because OpenSSL trusts every certificate that it finds in a text.
    """
    found = ""
    for block in _CERTIFICATE.findall(text):
        with suppress(ValueError):
            der = ssl.PEM_cert_to_DER_cert(block)
            if hashlib.sha256(der).hexdigest() in fingerprints:
                found += ssl.DER_cert_to_PEM_cert(der)
    return found
