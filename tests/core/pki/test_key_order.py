"""The order in which a running daemon sees the files of a host that joins."""

from pathlib import Path

from ovenbird.pki.key_files import write_host


def test_key_changes_after_the_certificates_because_open_vswitch_checks_them_only_then(tmp_path: Path):
    write_host(tmp_path, key="key", certificate="host", trusted="ca", chassis="chassis")
    times = {file.name: file.stat().st_mtime_ns for file in tmp_path.iterdir()}
    assert times.pop("host-key.pem") > max(times.values())
