"""What a step of a schedule can do, where, and with which impact. Data only; `faults` and `commands` carry it out."""

from collections.abc import Mapping
from dataclasses import dataclass

from ovenbird.model.cluster import Role
from ovenbird_lab.drill.soak.paths import Impact
from ovenbird_lab.drill.soak.shapes import PAIR, SEVEN, SHAPES, SITE, THREE
from ovenbird_lab.lab.faults.failpoint import SCENARIOS

CENTRAL, GATEWAY, COMPUTE = (Role.CENTRAL,), (Role.GATEWAY,), (Role.COMPUTE,)
CHASSIS, ANY = (Role.GATEWAY, Role.COMPUTE), tuple(Role)
RAFT = (THREE, SEVEN, SITE)
DATA, SPARE_MACHINE, MACHINE, GUEST = "data", "spare", "machine", "guest"
"""What only one step of a round may use. `MACHINE` is per host. `DATA` is the loss or reversion of a member's data."""
DISCARDS_DISK = ("disk-replaced", "disk-reverted", "remove")


@dataclass(frozen=True, slots=True, kw_only=True)
class Variant:
    """One form of an action."""

    impact: Impact = Impact.NONE
    roles: tuple[Role, ...] = ANY
    """The step's host needs one of these."""
    shapes: tuple[str, ...] = tuple(SHAPES)


@dataclass(frozen=True, slots=True, kw_only=True)
class Action:
    """A fault, or an administrative task."""

    variants: Mapping[str, Variant]
    """The values of a step's `how`."""
    weight: int = 2
    claims: tuple[str, ...] = ()
    is_command: bool = False
    """Whether it runs `ovenbird` commands, which may be given on another host and be killed."""
    lasts: bool = False
    """Whether its impact may last until the operator repairs the cluster after the round."""
    is_harmless: bool = False
    """Whether it breaks nothing, so that stock OVN rides it out."""


def _on(roles: tuple[Role, ...], impact: Impact, *names: str, shapes: tuple[str, ...] = ()) -> dict[str, Variant]:
    return dict.fromkeys(names or ("",), Variant(impact=impact, roles=roles, shapes=shapes or tuple(SHAPES)))


def _harmless(variants: Mapping[str, Variant], claim: str, *, weight: int = 1) -> Action:
    return Action(variants=variants, weight=weight, claims=(claim,), is_harmless=True)


_DATABASES = ("nb", "sb", "ovenbird")
_DAEMONS = {
    **_on(CENTRAL, Impact.MEMBER, *_DATABASES, "northd"),
    **_on(CHASSIS, Impact.SWITCH, "vswitchd"),
    **_on(CHASSIS, Impact.CONTROL, "ovn-controller", "ovsdb-server"),
}
_AGENT = _on(ANY, Impact.AGENT, "agent")
_LINKS = {
    **_on(ANY, Impact.UNDERLAY, "eth0", shapes=(THREE, SEVEN, PAIR)),
    **_on(CHASSIS, Impact.UPLINK, "eth1", shapes=(THREE, SEVEN, PAIR)),
    **_on(ANY, Impact.AGENT, "eth0/management", shapes=(SITE,)),
    **_on(ANY, Impact.TUNNELS, "eth3/tunnels", shapes=(SITE,)),
    **_on(ANY, Impact.NONE, "eth1/member", shapes=(SITE,)),
}
_LEAVES = Impact.HOST | Impact.WORKLOADS
_DAMAGES = [f"{name}/{how}" for name in _DATABASES for how in ("truncate", "empty", "bit-flip", "lose", "delete")]

ACTIONS: Mapping[str, Action] = {
    "kill": Action(variants=_DAEMONS | _AGENT, weight=6),
    "exit": Action(variants=_DAEMONS | _AGENT),
    "stop": Action(variants=_DAEMONS | _AGENT, weight=4),
    "crash-loop": Action(variants=_DAEMONS),
    "power-off": Action(variants=_on(ANY, Impact.OFF), weight=6, claims=(MACHINE,)),
    "stand-still": Action(variants=_on(ANY, Impact.OFF | Impact.ISOLATED), claims=(MACHINE,)),
    "link-down": Action(variants=_LINKS, weight=4),
    "link-flap": Action(variants=_LINKS),
    "next-hop-cut": Action(variants=_on(CHASSIS, Impact.UPLINK)),
    "upstream-down": Action(variants=_on(GATEWAY, Impact.UPLINK), weight=1),
    "partition": Action(
        variants={
            **_on(ANY, Impact.UNDERLAY, "all/both", "all/in", "all/out"),
            **_on(ANY, Impact.AGENT, "control/both", "control/in"),
            **_on(CHASSIS, Impact.TUNNELS, "data/both", "data/out"),
        },
        weight=6,
    ),
    "loss": Action(variants=_on(ANY, Impact.UNDERLAY, "5", "30")),
    "rate": Action(variants=_on(ANY, Impact.UNDERLAY, "500"), weight=1),
    "delay": Action(variants=_on(ANY, Impact.UNDERLAY, "50", "300"), weight=1, claims=(MACHINE,)),
    "cpu-load": Action(variants=_on(ANY, Impact.NONE), weight=1),
    "clock-jump": Action(variants=_on(ANY, Impact.HOST, "+3600", "-3600"), weight=1, claims=(MACHINE,)),
    "disk-full": Action(variants=_on(CENTRAL, Impact.AGENT), claims=(MACHINE,)),
    "raft-failpoint": Action(
        variants=_on(CENTRAL, Impact.MEMBER, *(f"{db}/{how}" for db in _DATABASES for how in SCENARIOS), shapes=RAFT)
    ),
    "db-damage": Action(
        variants=_on(CENTRAL, Impact.MEMBER, *_DAMAGES, shapes=RAFT), claims=(MACHINE, DATA), lasts=True
    ),
    "disk-replaced": Action(variants=_on(ANY, _LEAVES), claims=(MACHINE, DATA), is_command=True, lasts=True),
    "disk-reverted": Action(variants=_on(ANY, _LEAVES, "recent", "first"), claims=(MACHINE, DATA), lasts=True),
    "clone": Action(variants=_on(ANY, Impact.NONE), claims=(MACHINE, SPARE_MACHINE)),
    "missing-uplink": Action(variants=_on(CHASSIS, Impact.HOST), claims=(MACHINE,)),
    "new-address": Action(
        variants=_on(CENTRAL, Impact.HOST, shapes=(SEVEN,)), claims=(MACHINE, DATA), is_command=True, lasts=True
    ),
    "guest": Action(variants=_on(COMPUTE, Impact.NONE, "move", "restart"), weight=5, claims=(GUEST,)),
    "remove": Action(
        variants=_on(ANY, _LEAVES, "running", "off"), weight=4, claims=(MACHINE, DATA), is_command=True, lasts=True
    ),
    "add": Action(
        variants=_on(ANY, Impact.NONE, "compute", "gateway"), claims=(SPARE_MACHINE,), is_command=True, lasts=True
    ),
    "replace": Action(
        variants=_on(CENTRAL, _LEAVES, "running", "off", shapes=RAFT),
        claims=(MACHINE, DATA, SPARE_MACHINE),
        is_command=True,
        lasts=True,
    ),
    "roles": Action(
        variants={
            **_on(GATEWAY, Impact.UPLINK, "-gateway", shapes=(THREE, PAIR, SITE)),
            **_on(CENTRAL, Impact.MEMBER, "-central", shapes=(THREE, SITE)),
            **_on(CHASSIS, Impact.NEW_MEMBER, "+central", shapes=(SEVEN,)),
            **_on(COMPUTE, Impact.NONE, "+gateway", shapes=(SEVEN,)),
            **_on(ANY, Impact.NONE, "+gatway"),
        },
        weight=3,
        claims=(MACHINE, DATA),
        is_command=True,
        lasts=True,
    ),
    "uplink": Action(
        variants=_on(CHASSIS, Impact.UPLINK, "eht1", "eht1/force"), claims=(MACHINE,), is_command=True, lasts=True
    ),
    "drain": Action(variants=_on(GATEWAY, Impact.NONE), weight=3, is_command=True),
    "move-router": Action(variants=_on(GATEWAY, Impact.NONE, "move", "rebalance"), is_command=True),
    "database": Action(variants=_on(CENTRAL, Impact.MEMBER, "restart", "move-leader"), weight=3, is_command=True),
    "upgrade": Action(variants=_on(ANY, Impact.MEMBER), weight=1, is_command=True),
    "certificates": Action(variants=_on(ANY, Impact.NONE, "rotate-ca", "renew"), weight=4, is_command=True),
    "restore": Action(variants=_on(CENTRAL, Impact.NONE), is_command=True),
    "rollback": Action(variants=_on(CENTRAL, Impact.NONE), is_command=True),
    "recover": Action(
        variants=_on(CENTRAL, Impact.MEMBER, "return", "remove", "needless"),
        claims=(MACHINE, DATA),
        is_command=True,
        lasts=True,
    ),
    "pause": Action(variants=_on(CENTRAL, Impact.PAUSE), is_command=True),
    "cpu-quota": _harmless(
        _on(ANY, Impact.AGENT, "host", "agent", shapes=RAFT)
        | _on(CENTRAL, Impact.MEMBER, *_DATABASES, "northd", shapes=RAFT)
        | _on(CHASSIS, Impact.CONTROL, "ovn-controller", "ovsdb-server", shapes=RAFT),
        MACHINE,
        weight=3,
    ),
    "disk-stall": _harmless(_on(CENTRAL, Impact.AGENT, "stalled", "slow", shapes=RAFT), MACHINE),
    "switch-outage": _harmless(_on(ANY, Impact.UNDERLAY, "2", "5", shapes=RAFT), "switch"),
    "bulk-change": _harmless(_on(CENTRAL, Impact.NONE, shapes=RAFT), DATA),
}
