"""Verifies what `plan.capabilities` assumes about a host's daemons. Pure.

Each check returns what contradicts the assumption, "" if it holds, and None if the host has no flows to tell by yet.
"""

import re
from enum import Enum

from ovenbird.plan.capabilities import ACL_HINT_BITS, DROP_COUNTERS, INGRESS_TABLE, NEIGHBOR_FOUND


class Feature(Enum):
    """What depends on internals of OVN or Open vSwitch."""

    ANNOUNCEMENTS = "gateway announcements"
    NEIGHBORS = "learning neighbors without SB"
    ACL_SWEEP = "applying security groups to established connections"
    NAT_SWEEP = "applying NAT changes to established connections"
    DROPS = "reporting drops at size limits"
    FOREIGN_FLOWS = "noticing foreign flows"
    PAUSE = "pausing ovn-controller for moves and isolation"


SWITCH_TEXTS = {
    Feature.DROPS: ("over %d resubmit actions", "over max translation depth %d", *DROP_COUNTERS),
    Feature.FOREIGN_FLOWS: ("%d flow_mods ", "in the last %lld s"),
}
"""Strings of the ovs-vswitchd program."""
CONTROLLER_COMMANDS = ("debug/pause", "debug/resume", "debug/status")
ARP_REPLIES, ACL_HINTS = "arp,arp_op=2", "ct_state=-new+est-rpl+trk,ct_mark=0/0x1"
"""Matches that select few flows, even on a large host."""
_REG0_IN_XXREG0 = 96


def check_ingress(first_table: str) -> str | None:
    """Check where table 0 sends the packets of local ports."""
    return _check_table(
        "the ingress pipeline", INGRESS_TABLE, r"load:\w+->NXM_NX_REG14\[\].*resubmit\(,(\d+)\)", first_table
    )


def a_router(arp_replies: str) -> str:
    """Return the match for the flows of one router; "" if the host has none."""
    match = re.search(r"(metadata=\w+).*push:NXM_NX_ARP_SHA.*resubmit\(,\d+\),move:", arp_replies)
    return match[1] if match else ""


def check_neighbors(arp_replies: str, router: str, tables: tuple[int, int]) -> str | None:
    """Check where a router looks up MAC bindings."""
    lookup = _check_table("lookup_arp", tables[1], rf"{re.escape(NEIGHBOR_FOUND)},resubmit\(,(\d+)\)", arp_replies)
    if lookup is None:
        return f"lookup_arp does not use {NEIGHBOR_FOUND}"
    return lookup or _check_table("get_arp", tables[0], r"mod_dl_dst:[0:]+,resubmit\(,(\d+)\)", router)


def check_acl_hints(flows: str) -> str | None:
    """Check the register bits that established requests get."""
    if "actions=" not in flows:
        return None
    missing = (bit for bit in ACL_HINT_BITS if f"NXM_NX_XXREG0[{_REG0_IN_XXREG0 + bit}]" not in flows)
    return next((f"no flow sets the ACL hint reg0[{bit}]" for bit in missing), "")


def _check_table(what: str, assumed: int, pattern: str, flows: str) -> str | None:
    if not (tables := set(map(int, re.findall(pattern, flows)))):
        return None
    return "" if assumed in tables else f"{what} is in OpenFlow table {min(tables)}, not {assumed}"
