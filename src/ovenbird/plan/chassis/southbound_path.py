"""Decides whether a gateway's ovn-controller uses the SB members or, while none is reachable, a local copy. Pure.

ovn-controller takes over a router only while it is connected to SB. When the central hosts become unreachable, a
gateway therefore serves a local copy, which it takes from its relay at that moment.

A copy must not be older than what ovn-controller has applied, because it would undo changes such as a new ACL
(ADR 0052). Without a current copy, the gateway keeps the flows that it has, as in stock OVN.

It leaves working members only when its last BFD peer has failed (`plan.gateway_host.forwarding.pair`). The copy then
omits that peer, until the controller has removed it from the routers' groups in SB itself.
"""

from dataclasses import dataclass
from enum import Enum

from ovenbird.model.cluster import Cluster, Database

LOST_S = 2.0
"""The copy is made after this long without a member. Switching members or electing a leader takes less."""
BACK_S = 0.5
"""How long a member must be reachable before the copy is left.

It is short because priorities may have changed, and a gateway that uses the old ones would take back routers that have
moved.
"""
CATCH_UP_S = 20.0
"""How long the relay may be behind working members before that is reported. It may have to load a large change."""


class Path(Enum):
    """The SB source that ovn-controller uses."""

    MEMBERS = "members"
    COPY = "copy"


class Step(Enum):
    """The next action."""

    STAY = "stay"
    TAKE_COPY = "take copy"
    """Make a copy from the relay, serve it, and point ovn-controller to it."""
    SERVE_OLD_COPY = "serve old copy"
    """Serve the existing copy, because this host or its relay restarted while the central hosts were unreachable."""
    LEAVE_COPY = "leave copy"
    """Discard the copy, and point ovn-controller to the members."""
    DISCARD_COPY = "discard copy"
    """Set aside a copy that is not in use, so that it is not served in a later outage."""
    RESTART_RELAY = "restart relay"
    """Cut short the relay's reconnect backoff of up to 8 s, which cannot be configured."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SouthboundState:
    """A gateway's view of SB."""

    path: Path
    members: bool
    """Whether the agent is connected to a member that has quorum."""
    is_member_retired: bool = False
    """Whether that member has been removed from the remotes of ovn-controller and the relay."""
    for_s: float = 0.0
    """How long `members` has had its current value."""
    relay_filled: bool = False
    """Whether the local relay holds SB: it was connected to a member and has not restarted since."""
    relay_is_behind: bool = False
    """Whether the relay may lack changes that ovn-controller has received from a member."""
    relay_backs_off: bool = False
    """Whether an outage has just ended, and the relay is still waiting to reconnect."""
    has_old_copy: bool = False
    """Whether a copy from the current outage exists."""
    is_preparing_copy: bool = False
    """Whether a copy is being written or its server is starting, which takes seconds for a large SB."""
    needs_copy: bool = False
    """Whether the routers depend on a copy without the failed peer."""


def is_retired(cluster: Cluster, remote: str | None, *, is_raft: bool) -> bool:
    """Whether ovn-controller no longer uses a member. During a conversion, it already waits for the virtual IP."""
    return remote not in cluster.remotes(Database.SB) or (is_raft and cluster.is_active_backup)


def next_step(seen: SouthboundState) -> Step:
    """Return the next action."""
    if seen.path is Path.COPY:
        return _step_on_copy(seen)
    has_lost_members = not seen.members and seen.for_s >= LOST_S
    wants_copy = has_lost_members or seen.needs_copy
    if seen.is_preparing_copy:
        return Step.STAY if wants_copy else Step.LEAVE_COPY
    # ovn-controller receives changes from this member, and a copy from before them would undo them.
    if seen.has_old_copy and seen.members and not seen.is_member_retired:
        return Step.DISCARD_COPY
    if wants_copy:
        return _step_to_copy(seen)
    # Until the relay has caught up, another outage would find the gateway without a copy.
    if seen.members and seen.relay_filled and seen.relay_backs_off:
        return Step.RESTART_RELAY
    return Step.STAY


def _step_on_copy(seen: SouthboundState) -> Step:
    # The members still list the failed peer, so ovn-controller would release the routers there.
    if seen.needs_copy:
        return Step.STAY
    are_members_back = seen.members and seen.for_s >= BACK_S
    return Step.LEAVE_COPY if are_members_back else Step.STAY


def _step_to_copy(seen: SouthboundState) -> Step:
    if seen.relay_filled and not seen.relay_is_behind:
        return Step.TAKE_COPY
    # No member has been reachable since this copy was made, so ovn-controller has applied nothing newer.
    if seen.has_old_copy:
        return Step.SERVE_OLD_COPY
    return Step.STAY


def works_alone(seen: SouthboundState, *, copy_served: bool, behind_s: float = 0.0) -> tuple[bool, str]:
    """Return whether failover would work on this gateway without the central hosts and, if not, the reason.

    `behind_s` is how long the relay has been behind.
    """
    if seen.path is Path.COPY:
        if copy_served:
            return True, ""
        return False, "the local copy of SB is not being served"
    if not seen.relay_filled:
        return False, "the local SB relay is still empty"
    may_catch_up = seen.members and behind_s < CATCH_UP_S
    if seen.relay_is_behind and not may_catch_up:
        return False, "the local SB relay lacks the latest changes, and a copy of it could undo them"
    return True, ""
