"""Decides every automatic kill, restart and forced recompute. Pure.

`python -m tools.repair_reference` generates docs/reference/repairs.md from `RULES`.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum

from ovenbird.plan.repairs.activity import Liveness

SHARED_S = 300.0
"""How long a repair is withheld because other hosts have the same symptom. A common cause has passed by then."""
STABLE_S = 30.0
"""A daemon that ran for this long is started again without delay."""


class Action(Enum):
    """What is done to a daemon. Its supervisor starts it again after a kill or a stop."""

    START = "Start"
    KILL = "Kill"
    RESTART = "Restart"
    RECOMPUTE = "Recompute"
    REPORT = "Report"
    """The repair would stop traffic that still flows, so the operator decides when to make it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Budget:
    """How often one repair of one daemon may be made."""

    delays_s: tuple[float, ...]
    """The minimum time before the second attempt, the third, and so on."""
    window_s: float = 1800.0
    """Older attempts do not count."""
    gives_up: bool = True
    """Whether there is no attempt after the last delay. Otherwise that delay repeats."""

    def delay_s(self, attempts: int) -> float:
        """Return the minimum time between the last of some attempts and the next."""
        return self.delays_s[min(attempts, len(self.delays_s)) - 1] if attempts else 0.0


_RESTARTS = Budget(delays_s=(0, 10, 30, 120))
_RECOMPUTES = Budget(delays_s=(*[0] * 19, 1, 2, 5), window_s=60, gives_up=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """One automatic repair."""

    action: Action
    daemon: str
    symptom: str
    after_s: float = 0.0
    """How long the symptom must have lasted."""
    budget: Budget | None = _RESTARTS
    """None if the action protects data, or completes a change that was asked for."""
    needs_hang: bool = False
    """Whether the daemon must be hung, and most of its kind on the other hosts must not."""
    ignores_pause: bool = False


def _required(action: Action, daemon: str, symptom: str) -> Rule:
    return Rule(action=action, daemon=daemon, symptom=symptom, budget=None, ignores_pause=True)


_MEMBER, _CONTROLLER = "A Raft member", "ovn-controller"
EXITED = Rule(
    action=Action.START,
    daemon="Any daemon",
    symptom="has exited",
    budget=Budget(delays_s=(0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 10), window_s=STABLE_S, gives_up=False),
)
HUNG = Rule(action=Action.KILL, daemon="Any other daemon", symptom="is hung", after_s=30, needs_hang=True)
HUNG_SWITCH = replace(HUNG, daemon="ovs-vswitchd", after_s=10)
HUNG_AND_BLOCKING = replace(HUNG, daemon="ovn-northd, or a gateway's ovn-controller", after_s=0)
"""The first holds the lock that the other instances need, and the second keeps answering for routers that move."""
HUNG_USERSPACE_DATABASE = replace(
    HUNG,
    action=Action.REPORT,
    daemon="The server of conf.db, with the userspace datapath",
    budget=None,
    ignores_pause=True,
)
"""That datapath forwards while the server hangs, but not in the second that ovs-vswitchd waits to reconnect."""
JOIN_STUCK = Rule(
    action=Action.RESTART,
    daemon=_MEMBER,
    symptom="does not finish joining, although it and its leader are idle",
    after_s=15,
    budget=Budget(delays_s=(30, 60, 120, 240, 480)),
    ignores_pause=True,
)
LEAVING_LEADER = Rule(
    action=Action.KILL,
    daemon=_MEMBER,
    symptom="is leaving, but keeps being elected",
    budget=Budget(delays_s=(0, 0, 2, 5, 10, 30, 60)),
)
CANNOT_WRITE = _required(Action.KILL, _MEMBER, "cannot write its log; it stays stopped until it can")
MUST_NOT_VOTE = Rule(action=Action.KILL, daemon=_MEMBER, symptom="has forgotten entries or diverged", budget=None)
REWOUND = _required(Action.KILL, _MEMBER, "still has a log that was rewound")
REJOINS = _required(Action.RESTART, _MEMBER, "must rejoin, because it was removed or is inconsistent")
OTHER_SCHEMA = Rule(
    action=Action.RESTART, daemon="An active-backup standby", symptom="lacks the active schema", ignores_pause=True
)
UNCHECKED_FILE = _required(
    Action.KILL, "An active-backup server", "was restarted by its own monitor, without a check of its file"
)
OTHER_REMOTES = _required(Action.RESTART, "ovn-northd, or the SB relay", "has the addresses of former central hosts")
OTHER_CLUSTER = _required(Action.KILL, "The SB relay", "has the content of an SB that was replaced")
RELAY_BACKS_OFF = Rule(
    action=Action.RESTART,
    daemon="The SB relay",
    symptom="waits to reconnect after an outage of SB",
    budget=replace(_RESTARTS, gives_up=False),
)
"""Each outage needs one restart, so a further one does not mean that the earlier ones have failed."""
FLOWS_LOST = Rule(action=Action.KILL, daemon=_CONTROLLER, symptom="has lost its flows in br-int", after_s=3)
"""It does not notice that, and a recompute installs only differences. By then, a gateway's routers have moved."""
FLOWS_CHANGED = Rule(
    action=Action.RESTART, daemon=_CONTROLLER, symptom="has had flows, groups or meters deleted by another program"
)
STALE_FLOWS = Rule(
    action=Action.RECOMPUTE,
    daemon=_CONTROLLER,
    symptom="may have missed a changed HA chassis group, a migrated port or a bridged redirect",
    budget=_RECOMPUTES,
    ignores_pause=True,
)
UNCLAIMED = Rule(
    action=Action.RECOMPUTE,
    daemon=_CONTROLLER,
    symptom="serves a router without claiming it",
    after_s=1.5,
    budget=Budget(delays_s=(10, 10, 10, 30, 60), window_s=300, gives_up=False),
    ignores_pause=True,
)
MISSED_CHANGES = _required(Action.RECOMPUTE, _CONTROLLER, "was paused, or must serve without the only other gateway")
RULES = (
    *(EXITED, HUNG_AND_BLOCKING, HUNG_SWITCH, HUNG_USERSPACE_DATABASE, HUNG),
    *(JOIN_STUCK, LEAVING_LEADER, CANNOT_WRITE, MUST_NOT_VOTE, REWOUND, REJOINS),
    *(OTHER_SCHEMA, UNCHECKED_FILE, OTHER_REMOTES, OTHER_CLUSTER, RELAY_BACKS_OFF),
    *(FLOWS_LOST, FLOWS_CHANGED, STALE_FLOWS, UNCLAIMED, MISSED_CHANGES),
)


class Verdict(Enum):
    """Whether a repair is made now. The values say why not."""

    ACT = ""
    NOT_DUE = "the symptom may still pass"
    PAUSED = "the cluster is paused"
    HARMFUL = "that would stop the host's traffic for a second or two"
    SHARED = "most other hosts show the same symptom"
    BACKING_OFF = "the last attempt was too recent"
    GIVEN_UP = "earlier attempts have not helped, so the agent has given up"


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """What is known about one symptom of one daemon. Times are monotonic."""

    now_s: float
    lasted_s: float = 0.0
    liveness: Liveness | None = None
    attempts_s: Sequence[float] = ()
    """When this repair was made before."""
    is_paused: bool = False
    peers: Sequence[bool] = ()
    """Whether the same daemon has the symptom on each of the other hosts that are known."""


def decide(rule: Rule, case: Case) -> Verdict:
    """Return whether to make a repair now."""
    if case.lasted_s < rule.after_s or (rule.needs_hang and not (case.liveness and case.liveness.is_hung)):
        return Verdict.NOT_DUE
    if rule.action is Action.REPORT:
        return Verdict.HARMFUL
    if case.is_paused and not rule.ignores_pause:
        return Verdict.PAUSED
    budget = rule.budget
    if budget and (recent := [at_s for at_s in case.attempts_s if case.now_s - at_s < budget.window_s]):
        if budget.gives_up and len(recent) > len(budget.delays_s):
            return Verdict.GIVEN_UP
        if case.now_s - recent[-1] < budget.delay_s(len(recent)):
            return Verdict.BACKING_OFF
    return Verdict.SHARED if 2 * sum(case.peers) > len(case.peers) and case.lasted_s < SHARED_S else Verdict.ACT


def start_delay_s(failures: int) -> float:
    """Return the delay of a start after this many starts that have failed, or have not lasted `STABLE_S`."""
    assert EXITED.budget is not None
    return EXITED.budget.delay_s(failures)
