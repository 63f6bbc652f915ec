"""Reads an interface's DHCPv4 lease from the files of the host's DHCP client. Changes nothing."""

import json
import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from ovenbird.model.errors import Problem
from ovenbird.process.command import run

_FOREVER_S = 0xFFFFFFFF


class Client(Enum):
    """DHCP clients that receive no replies on an Open vSwitch port. dhclient does, because it reads all frames."""

    NETWORKD = "systemd-networkd"
    NETWORK_MANAGER = "NetworkManager"
    DHCPCD = "dhcpcd"
    UDHCPC = "udhcpc"


@dataclass(frozen=True, slots=True)
class Lease:
    """What another client needs to renew a lease."""

    client: Client
    address: str
    client_id: str
    """Option 61, in hexadecimal without separators."""


def read_lease(interface: str, root: Path = Path("/")) -> Lease | None:
    """Return the lease that one of these clients holds now."""
    link = root / "sys/class/net" / interface
    index, mac = _read(link / "ifindex").strip(), _hex(_read(link / "address"))
    networkd = _settings(root / "run/systemd/netif/leases" / index)
    if {"ADDRESS", "CLIENTID"} <= networkd.keys():
        return Lease(Client.NETWORKD, networkd["ADDRESS"], networkd["CLIENTID"])
    device = _settings(root / "run/NetworkManager/devices" / index)
    if {"dhcp4.ip_address", "dhcp4.dhcp_client_identifier"} <= device.keys():
        return Lease(Client.NETWORK_MANAGER, device["dhcp4.ip_address"], _hex(device["dhcp4.dhcp_client_identifier"]))
    if (root / f"run/udhcpc.{interface}.pid").exists():  # udhcpc stores no address; the server matches the client ID
        return Lease(Client.UDHCPC, "", f"01{mac}")
    if (root / f"run/dhcpcd/{interface}.pid").exists() and "DEVTYPE=vlan" not in _read(link / "uevent"):
        return _dhcpcd_lease(interface, mac, root)
    return None


def _dhcpcd_lease(interface: str, mac: str, root: Path) -> Lease | None:
    """Return the lease if dhcpcd has its default client identifier (RFC 4361); it does not store the identifier."""
    options = [line.split() for line in _read(root / "etc/dhcpcd.conf").splitlines()]
    identity = [words for words in options if words and words[0] in {"duid", "clientid", "iaid"}]
    duid = _hex(_read(root / "var/lib/dhcpcd/duid"))
    with suppress(OSError):
        your_address = (root / f"var/lib/dhcpcd/{interface}.lease").read_bytes()[16:20]  # the file is the DHCPACK
        if identity == [["duid"]] and duid and your_address:
            return Lease(Client.DHCPCD, ".".join(map(str, your_address)), f"ff{mac[-8:]}{duid}")
    return None


async def lease_problems(interface: str) -> list[Problem]:
    """Return a problem for each leased address that nothing would renew once it is on a bridge."""
    if not _is_in_hosts_namespace():
        return []
    if read_lease(interface) is not None:
        can_renew = shutil.which("busybox") or shutil.which("apt-get")  # `init` and `join` install it
        missing = Problem(message=f"{interface}: renewing its DHCP lease needs busybox", hint="install busybox")
        return [] if can_renew else [missing]
    if Path(f"/run/dhclient.{interface}.pid").exists():
        return []
    hint = "configure the address statically, or use systemd-networkd, NetworkManager, or ifupdown with dhclient"
    return [
        Problem(message=f"{interface}: Ovenbird cannot renew the DHCP lease of {address} on a bridge", hint=hint)
        for address in _expiring(await run("ip", "-4", "-json", "address", "show", "dev", interface))
    ]


def _is_in_hosts_namespace() -> bool:
    """Whether the clients' files describe this network namespace."""
    with suppress(OSError):
        return Path("/proc/1/ns/net").samefile("/proc/self/ns/net")
    return False


def _expiring(shown: str) -> Iterator[str]:
    for link in json.loads(shown):
        yield from (one["local"] for one in link["addr_info"] if one["valid_life_time"] != _FOREVER_S)


def _settings(file: Path) -> dict[str, str]:
    return dict(re.findall(r"^([\w.]+)=(.+)$", _read(file), re.MULTILINE))


def _hex(text: str) -> str:
    return text.strip().replace(":", "").lower()


def _read(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except OSError:
        return ""
