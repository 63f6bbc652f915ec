"""Creates, configures and removes the network namespace of one workload.

Every step is idempotent: an agent restart changes nothing, and after a reboot everything is recreated. A workload is
never unplugged to change its settings.
"""

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ovenbird.host.workloads.interface import is_admin_up
from ovenbird.host.workloads.veth import Veth, delete_veth
from ovenbird.model.cluster import interface_name
from ovenbird.model.errors import Refused
from ovenbird.plan.chassis.switch import WantedPort
from ovenbird.plan.objects.port_settings import PortSettings
from ovenbird.process.atomic_file import EXECUTABLE, write_atomically
from ovenbird.process.command import CommandFailed, run

NAMESPACES = Path("/run/netns")
INNER_INTERFACE = "eth0"
"""Name of the interface inside a workload's namespace."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """A workload with all of its settings resolved."""

    port: str
    type: str
    """"namespace" or "interface"."""
    interface: str
    """Interface on this host that becomes a port of br-int."""
    settings: PortSettings
    dhcp: bool = True

    @property
    def mark(self) -> str:
        """The ownership tag of its Open vSwitch port."""
        return mark_of(self.port)

    @property
    def veth(self) -> Veth:
        """The veth pair of a namespace."""
        return Veth(host_end=self.interface, inner=INNER_INTERFACE, namespace=NAMESPACES / self.port)

    def switch_port(self) -> WantedPort:
        """Return its port on br-int."""
        return workload_port(self.interface, self.mark, self.port, self.settings)


@dataclass(frozen=True, slots=True)
class InterfaceState:
    """The current configuration of the interface inside a namespace."""

    mac: str
    mtu: int
    addresses: tuple[str, ...]
    """The IPv4 addresses, with prefix lengths."""


def workload_port(interface: str, mark: str, port: str, settings: PortSettings) -> WantedPort:
    """Return a port of br-int that ovn-controller binds to a logical port."""
    ids = {"iface-id": port, "attached-mac": settings.mac}
    return WantedPort(name=interface, mark=mark, interface_ids=ids, mtu=settings.mtu)


def mark_of(port: str) -> str:
    """Return the ownership tag of a workload's Open vSwitch port."""
    return f"attachment:{port}"


def host_end(port: str) -> str:
    """Return the name of the veth end that stays on the host."""
    return interface_name("w-", port)


def is_namespace_complete(workload: Workload) -> bool:
    """Return whether `make_namespace` has finished. Its last step sets the host's end up."""
    return is_admin_up(workload.interface) and (NAMESPACES / workload.port).exists()


async def make_namespace(workload: Workload, *, ours: bool, is_userspace: bool) -> None:
    """Create or complete the namespace and its veth pair. Raises `Refused` if a foreign namespace has the name."""
    name = workload.port
    if (NAMESPACES / name).exists() and not ours:
        raise Refused(
            f"network namespace {name} already exists on this host and was not created for this port",
            code="namespace_taken",
            subject=name,
            hint=f"remove it (ip netns delete {name}) or rename the port",
        )
    if not os.path.ismount(NAMESPACES / name):
        (NAMESPACES / name).unlink(missing_ok=True)  # an interrupted `ip netns add` leaves an empty file
        await run("ip", "netns", "add", name)
    await workload.veth.create(workload.settings, is_userspace=is_userspace)
    await workload.veth.set_up()


async def change_link(workload: Workload, inside: InterfaceState, had: PortSettings, script: Path) -> None:
    """Set the interface's MAC address and MTU, and restart IPv6 if the inputs of its SLAAC address changed."""
    name, wanted = workload.port, workload.settings
    if inside.mac != wanted.mac or had.mtu != wanted.mtu:
        await run(
            "ip", "-netns", name, "link", "set", INNER_INTERFACE, "address", wanted.mac, "mtu", str(wanted.mtu), "up"
        )
    if inside.mac != wanted.mac or _slaac_inputs(had) != _slaac_inputs(wanted):
        await _configure(name, script, "restart-ipv6", {})


def _slaac_inputs(settings: PortSettings) -> tuple[object, ...]:
    """Return the settings that determine the SLAAC address, apart from the MAC address."""
    return settings.network, settings.prefix6, bool(settings.gateway)


async def configure_address(workload: Workload, script: Path, *, instead_of: str = "") -> None:
    """Configure the namespace's address; DHCP may not respond yet. `instead_of` is the previous address."""
    name, settings = workload.port, workload.settings
    if workload.dhcp:
        await _run_dhcp(name, script, instead_of)
        return
    if not instead_of:
        await workload.veth.add_address(settings.address, settings.gateway)
        return
    address, _, prefix_len = settings.address.partition("/")
    variables = {"ip": address, "mask": prefix_len, "router": settings.gateway, "mtu": "", "instead_of": instead_of}
    await _configure(name, script, "bound", variables)


async def _configure(name: str, script: Path, what: str, variables: Mapping[str, str]) -> None:
    _write_script(script)
    await run("ip", "netns", "exec", name, str(script), what, env={"interface": INNER_INTERFACE, **variables})


def _write_script(script: Path) -> None:
    """Write the script if it is missing or outdated."""
    content = Path(__file__).with_name("udhcpc.sh").read_bytes()
    if not script.exists() or script.read_bytes() != content:
        write_atomically(script, content.decode(), mode=EXECUTABLE)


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
    """Return the current configuration of the interface in a workload's namespace."""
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
    """Return the gateway of a workload's default route, or ""."""
    routes: list[Mapping[str, Any]] = json.loads(
        await run("ip", "-netns", name, "-json", "-4", "route", "show", "default", "dev", INNER_INTERFACE) or "[]"
    )
    return next((str(route.get("gateway", "")) for route in routes), "")


async def remove_namespace(port: str, interface: str) -> None:
    """Remove the veth pair and the namespace. It is no error if they are already gone."""
    await delete_veth(interface)
    if (NAMESPACES / port).exists():
        await run("ip", "netns", "delete", port)
