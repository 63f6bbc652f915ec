"""The leave endpoint: a cluster host can remove only itself, and a copy of it cannot."""

import ssl
import time
from pathlib import Path

import pytest
from tests.interfaces.hosts.removal_support import ask_to_leave
from tests.interfaces.joining import joinable, write_keys

from ovenbird.pki.ca import CertificateAuthority


def test_host_is_identified_by_its_certificate(tmp_path: Path) -> None:
    with joinable(tmp_path) as site:
        keys = site.tier.layout("c1").keys
        own = write_keys(tmp_path / "n1", site.authority, "n1", "10.0.0.2")
        strange = write_keys(tmp_path / "other", CertificateAuthority.new("theirs"), "n1", "10.0.0.2")
        assert ask_to_leave(site.address, keys, None)["error"]["code"] == "no_certificate"
        with pytest.raises((ssl.SSLError, ConnectionError)):
            ask_to_leave(site.address, keys, strange)
        address = site.address.removesuffix(".1") + ".102"
        assert ask_to_leave(site.address, keys, own)["error"]["code"] == "copied_host", "a copy with another address"
        site.put("Node", "n1", name="n1", boot_id="original", heartbeat_s=int(time.time()))
        assert ask_to_leave(site.address, keys, own, address, boot_id="copy")["error"]["code"] == "copied_host"
        assert site.roles("n1") == ["compute"]
        assert ask_to_leave(site.address, keys, own, address, boot_id="original")["left"]["host"] == "n1"
        assert (site.roles("n1"), site.roles("g1")) == (None, ["gateway"])
