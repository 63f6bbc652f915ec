"""What a host says before IPsec is turned on, if its system lacks something."""

from ovenbird.host.ipsec.checks import check_host
from ovenbird.model.reports.ipsec import IpsecCheckRequest


async def test_missing_package_and_unusable_esp_are_reported_together_with_their_remedies(monkeypatch, tmp_path):
    unshare = tmp_path / "unshare"
    unshare.write_text("#!/bin/sh\necho 'Error: Requested type not found.' >&2; exit 2\n")
    unshare.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    report = await check_host("h1", IpsecCheckRequest(id="1", until_s=0, endpoints={}, packet_bytes=1500))
    for part in ("apt install charon-systemd", "Requested type not found", "esp4"):
        assert part in report.trouble
