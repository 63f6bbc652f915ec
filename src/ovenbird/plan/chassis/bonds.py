"""Interprets what Linux and Open vSwitch say about bonds. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping

from ovenbird.model.reports.sections import BondReport

SWITCHING_S, SWITCHING_EVERY_S = 1.0, 5.0
"""How long a bond may take to change its member, and how often. A flapping member must not hide other failures."""


def linux_bond(text: str, with_carrier: Collection[str]) -> BondReport:
    """Parse a file of /proc/net/bonding. With LACP, only the members of the active aggregator carry traffic."""
    head, *sections = text.split("Slave Interface: ")
    works = {}
    for each in sections:
        name, is_selected = each.split()[0], _field("Aggregator ID", each) == _field("Aggregator ID", head)
        # Without a partner, Linux uses one member. A member that has lost its partner stays in the aggregator.
        has_partner = _field("Partner Mac Address", head).strip("0:")
        is_distributing = not has_partner or int(_field("port state", each) or "32") & 32
        works[name] = (
            name in with_carrier and _field("MII Status", each) == "up" and is_selected and bool(is_distributing)
        )
    return _report(works, _field("Currently Active Slave", head))


def _field(name: str, text: str) -> str:
    return found[1] if (found := re.search(rf"{name}: (\S+)", text)) else ""


def ovs_bond(shown: str, members: Iterable[str], with_carrier: Collection[str], bridge: str) -> BondReport:
    """Parse the output of `bond/show`. Without any, the carrier decides."""
    disabled = re.findall(r"^member (\S+): disabled", shown, re.M)
    active = re.search(r"^active member mac: \S+\((\S+)\)", shown, re.M)
    works = {name: name in with_carrier and name not in disabled for name in members}
    return _report(works, active[1] if active else "", bridge)


def _report(works: Mapping[str, bool], active: str, bridge: str = "") -> BondReport:
    up = tuple(sorted(filter(works.get, works)))
    return BondReport(up=up, down=tuple(sorted(works.keys() - set(up))), active=active * (active in up), bridge=bridge)


def local_macs(fdb: str, uplink_port: int) -> set[tuple[int, str]]:
    """Return the VLAN and MAC address of each entry of `fdb/show` that is not behind the uplink."""
    entries = re.findall(r"^\s*(\w+)\s+(\d+)\s+([0-9a-f:]{17})\s", fdb, re.M)
    return {(int(vlan), mac) for port, vlan, mac in entries if port != str(uplink_port)}
