"""Keeps systemd-networkd from configuring Ovenbird's bridges.

A .network file that matches by `MACAddress=`, `Type=ether` or `Name=*` matches them too. networkd would run DHCP
on them and delete the host's address from its bridge.
"""

import logging
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase

from ovenbird.model.cluster import INTEGRATION_BRIDGE, TUNNEL_BRIDGE_PREFIX, UNDERLAY_BRIDGE, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.plan.chassis.switch import vlan_bridge
from ovenbird.process.atomic_file import read_or_empty, write_atomically
from ovenbird.process.command import run
from ovenbird.process.daemons import unit

NETWORKD_NOT_CONFIGURED = "networkd.not_configured"
FILE = "etc/systemd/network/00-ovenbird.network"
"""In /etc, because the bridges exist before networkd starts. The first file that matches a link applies."""
_DATAPATH_LINKS = ("ovs-system", "ovs-netdev", "genev_sys_*")
_WORKLOAD_LINKS = "w-*"

_log = logging.getLogger(__name__)


async def keep_off_bridges(host: Host, layout: Layout) -> None:
    """Mark as unmanaged the links that the operator's files would match by accident. Call it before they exist."""
    if not unit.are_enabled():
        return
    bridges = (
        INTEGRATION_BRIDGE,
        UNDERLAY_BRIDGE,
        f"{TUNNEL_BRIDGE_PREFIX}*",
        *map(host.bridge, host.physnets),
        *map(vlan_bridge, host.uplinks),
    )
    own = layout.root / FILE
    try:
        files = [file for top in ("etc", "run") for file in (layout.root / top).glob("systemd/network/*.network")]
        texts = [file.read_text(errors="replace") for file in files if file != own and file.exists()]
        names = matched_by_accident((*bridges, *_DATAPATH_LINKS, _WORKLOAD_LINKS), texts)
        text = f"# Written by Ovenbird.\n[Match]\nName={' '.join(names)}\n\n[Link]\nUnmanaged=yes\n" if names else ""
        if text == read_or_empty(own):
            return
        if text:
            write_atomically(own, text)
        else:
            own.unlink()
    except OSError as error:
        _log.warning(NETWORKD_NOT_CONFIGURED, extra={"file": str(own), "error": str(error)})
        return
    with suppress(OvenbirdError):  # networkctl would start networkd if it is not running
        await run("systemctl", "--quiet", "is-active", "systemd-networkd")
        await run("networkctl", "reload")


def matched_by_accident(links: Sequence[str], files: Iterable[str]) -> list[str]:
    """Return the links that one of these .network files may match although none of them names the link."""
    patterns = [pattern for text in files for pattern in _name_patterns(text)]
    return [link for link in links if link not in patterns and any(fnmatchcase(link, one) for one in patterns)]


def _name_patterns(text: str) -> list[str]:
    """Return patterns for all names of virtual links that a .network file may match."""
    match = "".join(re.findall(r"^\s*\[Match\]\s*$(.*?)(?=^\s*\[|\Z)", text, re.MULTILINE | re.DOTALL))
    if re.search(r"^\s*(PermanentMACAddress|Path)\s*=\s*[^!\s]", match, re.MULTILINE):  # only hardware has these
        return []
    names = " ".join(re.findall(r"^\s*Name\s*=(.*)", match, re.MULTILINE)).split()
    return ["*"] if match.strip() and (not names or any(name.startswith("!") for name in names)) else names
