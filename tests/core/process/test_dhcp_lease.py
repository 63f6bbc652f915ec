"""Leases are read from the files that each DHCP client writes."""

from collections.abc import Mapping
from pathlib import Path

import pytest

from ovenbird.process.system.dhcp_lease import Client, Lease, read_lease

LINK = {"sys/class/net/eth0/ifindex": "2\n", "sys/class/net/eth0/address": "1e:92:f1:0d:92:cb\n"}
DHCPCD = {
    "run/dhcpcd/eth0.pid": "244\n",
    "etc/dhcpcd.conf": "hostname\n#clientid\nduid\n\npersistent\n",
    "var/lib/dhcpcd/duid": "00:01:00:01:32:c1\n",
    "var/lib/dhcpcd/eth0.lease": "\0" * 16 + "\x0a\x62\x00\x05" + "\0" * 8,
}
NM = "[device]\nmanaged=true\n[dhcp4]\ndhcp4.dhcp_client_identifier=01:AA:72\ndhcp4.ip_address=10.98.0.5\n"


@pytest.mark.parametrize(
    ("files", "lease"),
    [
        ({}, None),
        (
            {"run/systemd/netif/leases/2": "ADDRESS=10.98.0.5\nCLIENTID=ff01\n"},
            Lease(Client.NETWORKD, "10.98.0.5", "ff01"),
        ),
        ({"run/systemd/netif/leases/3": "ADDRESS=10.98.0.5\nCLIENTID=ff01\n"}, None),
        ({"run/NetworkManager/devices/2": NM}, Lease(Client.NETWORK_MANAGER, "10.98.0.5", "01aa72")),
        ({"run/NetworkManager/devices/2": "[device]\nmanaged=true\n"}, None),
        ({"run/udhcpc.eth0.pid": "7\n"}, Lease(Client.UDHCPC, "", "011e92f10d92cb")),
        (DHCPCD, Lease(Client.DHCPCD, "10.98.0.5", "fff10d92cb0001000132c1")),
        (DHCPCD | {"etc/dhcpcd.conf": "duid\ninterface eth0\n  iaid 7\n"}, None),
        (DHCPCD | {"sys/class/net/eth0/uevent": "DEVTYPE=vlan\n"}, None),
    ],
)
def test_lease_is_recognized_only_with_its_client_identifier(
    tmp_path: Path, files: Mapping[str, str], lease: Lease | None
):
    for path, text in {**LINK, **files}.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)
    assert read_lease("eth0", tmp_path) == lease
