"""Makes one workload's namespace on this host, keeps its interface as declared, and undoes exactly that.

Every step looks first and can be repeated: after an agent's restart nothing changes, after a reboot everything is
made again. A workload is never unplugged to be changed.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ovenbird.host.workload.interface import interface_exists
from ovenbird.model.errors import Refused
from ovenbird.plan.declared.port_settings import PortSettings
from ovenbird.plan.host.switch import WantedPort, interface_name
from ovenbird.process.command import CommandFailed, run

NAMESPACES = Path("/run/netns")
INNER_INTERFACE = "eth0"
"""Name of the interface inside a workload's namespace."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """What is to be made, all values known."""

    port: str
    type: str
    """"namespace" or "interface"."""
    interface: str
    """Interface on this host that becomes a port of br-int."""
    settings: PortSettings
    dhcp: bool = True

    @property
    def mark(self) -> str:
        """Mark of its port in Open vSwitch."""
        return mark_of(self.port)

    def switch_port(self) -> WantedPort:
        """Return its port on br-int; `iface-id` is what ovn-controller binds by."""
        ids = {"iface-id": self.port, "attached-mac": self.settings.mac}
        return WantedPort(name=self.interface, mark=self.mark, interface_ids=ids)


@dataclass(frozen=True, slots=True)
class InterfaceState:
    """What the interface inside a namespace has."""

    mac: str
    mtu: int
    addresses: tuple[str, ...]
    """IPv4, each with the length of its prefix."""


def mark_of(port: str) -> str:
    """Return the mark that a workload's port carries in Open vSwitch."""
    return f"attachment:{port}"


def host_end(port: str) -> str:
    """Return the name of the veth end that stays on the host."""
    return interface_name("w-", port)


def namespace_exists(workload: Workload) -> bool:
    """Whether the namespace and its interface are there."""
    return interface_exists(workload.interface) and (NAMESPACES / workload.port).exists()


async def make_namespace(workload: Workload, *, ours: bool) -> None:
    """Make the namespace and its veth pair. Raises `Refused` when a namespace of that name is there and is not ours."""
    name, settings = workload.port, workload.settings
    if (NAMESPACES / name).exists():
        if not ours:
            raise Refused(
                f"a network namespace {name} exists on this host and was not made for this port",
                code="namespace_taken",
                subject=name,
                hint=f"remove it (ip netns delete {name}) or rename the port",
            )
    else:
        await run("ip", "netns", "add", name)
    if not interface_exists(workload.interface):
        await run(
            "ip", "link", "add", workload.interface, "type", "veth", "peer", "name", INNER_INTERFACE, "netns", name
        )
    inside = [
        "link set lo up",
        f"link set {INNER_INTERFACE} address {settings.mac} mtu {settings.mtu}",
        f"link set {INNER_INTERFACE} up",
    ]
    await run("ip", "-netns", name, "-batch", "-", stdin="\n".join(inside) + "\n")
    await run("ip", "link", "set", workload.interface, "up")


async def disable_checksum_offload(name: str) -> None:
    """Have a namespace fill in checksums itself: ovs-vswitchd, reading from the veth, does not. The kernel would."""
    await run("ip", "netns", "exec", name, "ethtool", "-K", INNER_INTERFACE, "tx", "off")


async def change_link(workload: Workload, inside: InterfaceState, had: PortSettings, script: Path) -> None:
    """Give the interface its MAC address and MTU, and let IPv6 begin anew where its address follows from others now."""
    name, wanted = workload.port, workload.settings
    if inside.mac != wanted.mac or had.mtu != wanted.mtu:
        await run(
            "ip", "-netns", name, "link", "set", INNER_INTERFACE, "address", wanted.mac, "mtu", str(wanted.mtu), "up"
        )
    if inside.mac != wanted.mac or _slaac_inputs(had) != _slaac_inputs(wanted):
        await _configure(name, script, "ipv6-anew", {})


def _slaac_inputs(settings: PortSettings) -> tuple[object, ...]:
    """Return what an IPv6 address follows from, beside the MAC."""
    return settings.network, settings.prefix6, bool(settings.gateway)


async def configure_address(workload: Workload, script: Path, *, instead_of: str = "") -> None:
    """Configure the namespace's interface; DHCP may not answer yet. `instead_of` is the address that it had."""
    name, settings = workload.port, workload.settings
    if workload.dhcp:
        await _run_dhcp(name, script, instead_of)
        return
    address, _, prefix_len = settings.address.partition("/")
    told = {"ip": address, "mask": prefix_len, "router": settings.gateway, "mtu": "", "instead_of": instead_of}
    await _configure(name, script, "bound", told)


async def _configure(name: str, script: Path, what: str, told: Mapping[str, str]) -> None:
    _write_script(script)
    await run("ip", "netns", "exec", name, str(script), what, env={"interface": INNER_INTERFACE, **told})


def _write_script(script: Path) -> None:
    """Write the script where it is not, or is an older version's."""
    content = Path(__file__).with_name("udhcpc.sh").read_bytes()
    if script.exists() and script.read_bytes() == content:
        return
    script.parent.mkdir(parents=True, exist_ok=True)
    half = script.with_suffix(".new")
    half.write_bytes(content)
    half.chmod(0o755)
    half.rename(script)


async def _run_dhcp(name: str, script: Path, instead_of: str) -> None:
    """Run udhcpc once: three requests, one second apart. The lease needs no renewal: the declared address stays."""
    _write_script(script)
    words = ("udhcpc", "-i", INNER_INTERFACE, "-f", "-n", "-q", "-t", "3", "-T", "1", "-O", "mtu", "-s", str(script))
    try:
        await run("ip", "netns", "exec", name, "busybox", *words, timeout_s=15, env={"instead_of": instead_of})
    except CommandFailed as error:
        if error.status != 1:
            raise


async def read_interface(name: str) -> InterfaceState:
    """Return what the interface in a workload's namespace has."""
    links: list[Mapping[str, Any]] = json.loads(
        await run("ip", "-netns", name, "-json", "address", "show", INNER_INTERFACE)
    )
    link = links[0]
    found = (one for one in link.get("addr_info", ()) if one.get("family") == "inet")
    return InterfaceState(
        str(link.get("address", "")),
        int(link.get("mtu", 0)),
        tuple(f"{one['local']}/{one['prefixlen']}" for one in found),
    )


async def default_gateway(name: str) -> str:
    """Return where a workload's default route leads, or ""."""
    routes: list[Mapping[str, Any]] = json.loads(
        await run("ip", "-netns", name, "-json", "-4", "route", "show", "default", "dev", INNER_INTERFACE) or "[]"
    )
    return next((str(route.get("gateway", "")) for route in routes), "")


async def remove_namespace(port: str, interface: str) -> None:
    """Remove the veth pair and the namespace; what is gone already is no error."""
    if interface_exists(interface):
        await run("ip", "link", "delete", interface)
    if (NAMESPACES / port).exists():
        await run("ip", "netns", "delete", port)
