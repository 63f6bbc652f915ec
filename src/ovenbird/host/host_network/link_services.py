"""Keeps an interface's DNS settings and DHCP lease working while its addresses are on a bridge.

The network manager still owns the interface, and its configuration is not edited. Its settings are saved as shell
scripts in /run/ovenbird/links/INTERFACE/, which apply the same settings to the bridge given in `$1`. A script is kept
when the manager drops a setting, as it does when it receives no DHCP replies. The result does not depend on the agent
and does not survive a reboot.
"""

import asyncio
import logging
import re
import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from shlex import join, quote

from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.daemons import unit
from ovenbird.process.system.dhcp_lease import Client, Lease, read_lease

LINK_SERVICES_FAILED = "underlay.dns_or_dhcp_failed"
POLL_S = 2.0
RETRY_S = 30.0
SCRIPT_S = 20.0

_RESOLV_CONF = Path("/etc/resolv.conf")
_RESOLVED = Path("/run/systemd/resolve/io.systemd.Resolve")
_RESOLVCONF = Path("/run/resolvconf")
_SOURCES = (
    _RESOLV_CONF,
    Path("/run/systemd/resolve/resolv.conf"),
    Path("/run/systemd/netif/leases"),
    Path("/run/NetworkManager/devices"),
    Path("/run/dhcpcd"),
)
"""One of these is modified when a manager has new DNS settings or a new lease."""

_DHCPCD = "10-dhcpcd.sh"
_NETWORK_MANAGER = "40-network-manager.sh"
_ACTIVE = "bridge"
"""A file that a rollback deletes. The scripts are kept for the next move: the manager may have no lease by then."""

_applying = asyncio.Lock()
_log = logging.getLogger(__name__)


async def before_move(interface: str, bridge: str, layout: Layout) -> Sequence[Sequence[str]]:
    """Save the interface's settings, and return the commands that undo `after_move`; any of them may fail."""
    if not unit.are_enabled():  # a lab host shares systemd and the resolver with the real machine
        return ()
    await _save(interface, layout)
    if read_lease(interface) is not None:
        # A manager that loses its lease resets the MTU.
        mtu = Path("/sys/class/net", interface, "mtu").read_text(encoding="ascii").strip()
        pin = join(("ovs-vsctl", "--timeout=10", "--if-exists", "set", "Interface", interface, f"mtu_request={mtu}"))
        _write(_directory(interface, layout) / "20-mtu.sh", pin)
    return list(_undo(interface, bridge, layout))


async def after_move(interface: str, bridge: str, layout: Layout) -> None:
    """Set up DNS and lease renewal for the bridge. Idempotent."""
    if unit.are_enabled():
        async with _applying:
            _write(_directory(interface, layout) / _ACTIVE, bridge)
            await _save(interface, layout)
            await _apply(interface, bridge, layout)


async def while_moved(interface: str, bridge: str, layout: Layout) -> None:
    """Track the network manager, which may set DNS servers or store a lease some time after the address."""
    applied: list[int] = []
    while unit.are_enabled():
        await asyncio.sleep(POLL_S)
        try:
            modified = [source.stat().st_mtime_ns for source in _SOURCES if source.exists()]
            if modified != applied and (_directory(interface, layout) / _ACTIVE).exists():
                await after_move(interface, bridge, layout)
                applied = modified
        except (OvenbirdError, OSError) as error:
            _log.warning(LINK_SERVICES_FAILED, extra={"interface": interface, "error": str(error)})
            await asyncio.sleep(RETRY_S)


async def after_return(interface: str, bridge: str, layout: Layout) -> None:
    """Return DNS and the lease to the network manager."""
    if unit.are_enabled():
        for command in _undo(interface, bridge, layout):
            with suppress(OvenbirdError):
                await run(*command)


def _undo(interface: str, bridge: str, layout: Layout) -> Iterator[tuple[str, ...]]:
    """Yield the undo commands. Copies of DNS settings that the manager has dropped are kept."""
    directory = _directory(interface, layout)
    yield ("rm", "-f", str(directory / _ACTIVE))
    yield ("systemctl", "stop", _dhcp_unit(interface))
    if (directory / _DHCPCD).exists():
        yield ("systemd-run", "--collect", "--property=Type=forking", "dhcpcd", "--background", interface)
    if _RESOLVED.exists():
        yield ("resolvectl", "revert", bridge)
    if _resolvconf(interface):
        yield ("resolvconf", "-d", f"{interface}.ovenbird")
    if (directory / _NETWORK_MANAGER).exists() and read_lease(interface) is not None:
        yield ("rm", "-f", _nm_conf(interface))
        yield ("nmcli", "general", "reload", "conf,dns-rc")


async def _save(interface: str, layout: Layout) -> None:
    scripts = {"40-resolved.sh": await _resolved(interface), "40-resolvconf.sh": _resolvconf(interface)}
    if (lease := read_lease(interface)) is not None:
        scripts["30-lease.sh"] = _renewal(interface, lease)
        if lease.client is Client.DHCPCD:
            # dhcpcd requests a new lease each time its address is removed, and would do so forever.
            scripts[_DHCPCD] = f"dhcpcd --exit {quote(interface)} || true"
            scripts["40-resolv.conf.sh"] = _resolv_conf()
    if (lease and lease.client is Client.NETWORK_MANAGER) or Path(_nm_conf(interface)).exists():
        scripts[_NETWORK_MANAGER] = await _network_manager(interface)
    for name, script in scripts.items():
        if script:
            _write(_directory(interface, layout) / name, script)


async def _apply(interface: str, bridge: str, layout: Layout) -> None:
    scripts = sorted(_directory(interface, layout).glob("*.sh"))
    if scripts:
        text = "".join(script.read_text(errors="replace") for script in scripts)
        await run("sh", "-e", "-s", bridge, stdin=f"{{\n{text}}} < /dev/null\n", timeout_s=SCRIPT_S)


def _renewal(interface: str, lease: Lease) -> str:
    """Return the script that runs a DHCP client on the bridge. The client only renews the lease."""
    name = quote(_dhcp_unit(interface))
    description = f'"DHCP lease of client {lease.client_id} on $1"'
    options = ["-f", "-s", "/bin/true", "-x", f"0x3d:{lease.client_id}"]
    options += ["-x", f"hostname:{socket.gethostname().partition('.')[0]}"]
    options += ["-r", lease.address] if lease.address else []
    return f"""\
if [ "$(systemctl show --value --property=Description {name})" != {description} ]; then
    systemctl stop {name} 2> /dev/null || true
    systemd-run --quiet --collect --unit={name} --description={description} --property=Restart=always \\
        --property=RestartSec=5 busybox udhcpc -i "$1" {join(options)}
fi"""


async def _resolved(interface: str) -> str:
    """Return the script for systemd-resolved, which uses a link's servers only while that link has an address."""
    if not _RESOLVED.exists():
        return ""
    lines = []
    for setting in ("dns", "domain", "default-route", "dnsovertls", "dnssec"):
        try:
            shown = await run("resolvectl", setting, interface)
        except CommandFailed:  # the socket outlives the service
            return ""
        values = [re.sub(r"%[^#]+", "", value) for value in shown.partition("):")[2].split()]  # without the zone
        if setting == "dns" and not values:
            return ""
        lines.append(f'resolvectl {setting} "$1" {join(values or [""])}')
    return "\n".join(lines)


def _resolvconf(interface: str) -> str:
    """Return the script for resolvconf, from which ifdown and DHCP clients delete their records."""
    own = f"{interface}.ovenbird"
    records = (one for one in sorted(_RESOLVCONF.glob("interface*/*")) if one.stem == interface and one.name != own)
    text = "".join(record.read_text(errors="replace") for record in records)
    return f"printf %s {quote(text)} | resolvconf -a {quote(own)}" if "nameserver" in text else ""


def _resolv_conf() -> str:
    """Return the script for a resolv.conf that dhcpcd writes, and empties when its address is removed."""
    if _RESOLV_CONF.is_symlink() or not _RESOLV_CONF.exists():
        return ""
    text = _RESOLV_CONF.read_text(errors="replace")
    restore = f"grep -q ^nameserver {_RESOLV_CONF} || printf %s {quote(text)} > {_RESOLV_CONF}"
    return restore if re.search("^nameserver", text, re.MULTILINE) else ""


async def _network_manager(interface: str) -> str:
    """Return the script that makes NetworkManager's DNS settings global, so that they outlast its lease."""
    try:
        shown = await run("nmcli", "--terse", "--escape=no", "--fields=IP4,IP6", "device", "show")
    except CommandFailed:  # NetworkManager is restarting
        return ""
    servers, domains = (
        ",".join(dict.fromkeys(re.findall(rf"^IP[46]\.(?:{field})\[\d+\]:(\S+)", shown, re.MULTILINE)))
        for field in ("DNS", "DOMAIN|SEARCHES")
    )
    if not servers:
        return ""
    text = quote(f"[global-dns]\nsearches={domains}\n[global-dns-domain-*]\nservers={servers}")
    file = quote(_nm_conf(interface))
    return f"""\
if [ "$(cat {file} 2> /dev/null)" != {text} ]; then
    mkdir -p "$(dirname {file})"
    printf '%s\\n' {text} > {file}
    nmcli general reload conf,dns-rc
fi"""


def _nm_conf(interface: str) -> str:
    return f"/run/NetworkManager/conf.d/ovenbird-{interface}.conf"


def _dhcp_unit(interface: str) -> str:
    return f"ovenbird-dhcp-{interface}.service"


def _directory(interface: str, layout: Layout) -> Path:
    return layout.root / "run/ovenbird/links" / interface


def _write(file: Path, script: str) -> None:
    write_atomically(file, f"{script}\n")
