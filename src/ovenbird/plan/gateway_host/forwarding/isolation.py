"""Decides for which addresses a gateway that is or was isolated must not send traffic. Pure.

When all of a gateway's tunnels are down, other gateways take over, and its own ovn-controller releases its routers. An
ovn-controller that is hung, stopped or without SB cannot do that, so the host would keep answering ARP for addresses
that have moved. In that case all its traffic is blocked.

When the tunnels recover, their sessions come up one at a time over about a second. ovn-controller considers the peers
that it does not see yet dead and answers for their routers, and its SB data may be stale. A recovering gateway
therefore mutes the addresses that it did not serve until it sees all other gateways and uses the SB members again, or
until a timeout. `returning` exempts the routers that are its own. Unknown state never mutes anything.

If all gateways are isolated, as when a switch restarts, none has taken over, and muting would only prolong the outage.
They tell each other so on the external network.

The flows of a dead or hung ovn-controller also keep answering until it is replaced. Addresses that another gateway has
claimed in the meantime are muted.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.plan.gateways.hysteresis import held_since

ALONE_S = 1.0
"""How long all tunnels must be down."""
FAILS_S = 1.0
"""How long ovn-controller must be failing. A normal restart is complete by then."""
WORKS_S = 2.0
"""How long ovn-controller must be working before its flows are trusted, because it needs time to install them."""
SETTLED_S = 0.5
"""How long all gateways must be visible. ovn-controller recomputes after it sees the last one."""
MAX_RECOVERY_S = 3.0
"""The maximum wait after the first tunnel recovers."""
ABSENT_S = 3.0
"""A gateway whose session was down for this long before the others failed is not part of the same fault."""

RELAPSE_S = ALONE_S + WORKS_S
"""If the tunnels fail again during a recovery, how long ovn-controller may take to release what it has claimed."""
HEARD_S = 2.5
"""How long another gateway counts as isolated after its beacon. Their first tunnels recover up to 2 s apart."""

STALE_AFTER_S = 0.7
"""How long another gateway must have claimed an address. The senders have switched to it by then."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Isolation:
    """The state that is kept between checks. Times are from a monotonic clock."""

    blocked: bool = False
    """Whether all of OVN's traffic to the provider networks must be blocked."""
    restricted: bool = False
    """Whether the addresses that it did not serve while isolated must be muted."""
    relapsed: bool = False
    """Whether a recovery has just failed, so that its flows may still answer for other gateways' addresses."""
    alone_since_s: float | None = None
    works_since_s: float | None = None
    fails_since_s: float | None = None
    back_since_s: float | None = None
    """Since when a tunnel has been up again."""
    settled_since_s: float | None = None
    """Since when it has seen all other gateways and used the SB members."""
    down_since_s: Mapping[str, float] = field(default_factory=dict)
    """The gateways whose session is down, and since when."""
    absent: frozenset[str] = frozenset()
    """The gateways that the recovery from the last isolation does not wait for."""

    @property
    def is_active(self) -> bool:
        """Whether all tunnels are down, or the gateway has not recovered from that yet."""
        return self.alone_since_s is not None or self.restricted

    @property
    def recovering(self) -> bool:
        """Whether a tunnel is up again, but the active gateways are not reliably known yet."""
        return self.restricted and self.back_since_s is not None


def is_isolated(sessions: Mapping[str, bool | None]) -> bool:
    """Return whether all BFD sessions are down. `sessions` has their states by peer."""
    return bool(sessions) and all(up is False for up in sessions.values())


def are_all_isolated(
    sessions: Mapping[str, bool | None], gateways: Collection[str], heard_s: Mapping[str, float], now_s: float
) -> bool:
    """Return whether the other gateways are isolated too. `heard_s` has the time at which each last said so."""
    if len(sessions) == 1 and is_isolated(sessions):  # one broken link isolates both, and one may yet take over
        return False
    peers = [peer for peer in sessions if peer in gateways]
    return bool(peers) and all(peer in heard_s and now_s - heard_s[peer] < HEARD_S for peer in peers)


def evaluate(
    sessions: Mapping[str, bool | None],
    gateways: Collection[str],
    works: bool | None,
    before: Isolation,
    now_s: float,
    *,
    fresh: bool = True,
    is_shared: bool = False,
) -> Isolation:
    """Return the updated isolation state.

    `works` is whether ovn-controller works, or None if unknown. `fresh` is whether it uses the SB members rather than
    the local copy. `is_shared` is the result of `are_all_isolated`.
    """
    alone_since_s = held_since(before.alone_since_s, is_isolated(sessions), now_s)
    works_since_s = held_since(before.works_since_s, bool(works), now_s)
    fails_since_s = held_since(before.fails_since_s, works is False, now_s)
    # An ovn-controller that fails cannot release the routers that the other gateways have taken over.
    blocked = before.blocked
    if alone_since_s is None or _has_lasted(WORKS_S, works_since_s, now_s):
        blocked = False
    elif _has_lasted(ALONE_S, alone_since_s, now_s) and _has_lasted(FAILS_S, fails_since_s, now_s):
        blocked = True
    # A flapping link must not legitimize the routers that were claimed while it was up for a moment.
    is_recent = alone_since_s is not None and not _has_lasted(RELAPSE_S, alone_since_s, now_s)
    down = (peer for peer in gateways if sessions.get(peer) is False)
    down_since_s = {peer: before.down_since_s.get(peer, now_s) for peer in down}
    state = replace(
        before,
        down_since_s=down_since_s,
        absent=_absent(before, down_since_s, alone_since_s, now_s),
        blocked=blocked,
        relapsed=is_recent and (before.recovering or before.relapsed),
        alone_since_s=alone_since_s,
        works_since_s=works_since_s,
        fails_since_s=fails_since_s,
    )
    not_recovering = replace(state, back_since_s=None, settled_since_s=None)
    if is_shared:
        return replace(not_recovering, blocked=False, restricted=False)
    if alone_since_s is not None:
        return replace(not_recovering, restricted=before.restricted or _has_lasted(ALONE_S, alone_since_s, now_s))
    if before.restricted:
        return _evaluate_recovery(state, sessions, gateways, fresh and works is not False, now_s)
    return state


def _absent(
    before: Isolation, down_since_s: Mapping[str, float], alone_since_s: float | None, now_s: float
) -> frozenset[str]:
    if alone_since_s is None:
        return before.absent

    absent = frozenset(peer for peer, since_s in down_since_s.items() if alone_since_s - since_s >= ABSENT_S)
    # If the tunnels fail again during a recovery, the gateways that it was still waiting for may have the routers.
    return absent & before.absent if before.restricted else absent


def _evaluate_recovery(
    state: Isolation, sessions: Mapping[str, bool | None], gateways: Collection[str], fresh: bool, now_s: float
) -> Isolation:
    """Decide whether a recovering gateway can trust its view of the other gateways again."""
    back_since_s = held_since(state.back_since_s, True, now_s)
    sees_all_gateways = all(is_up for peer, is_up in sessions.items() if peer in gateways and peer not in state.absent)
    settled_since_s = held_since(state.settled_since_s, fresh and sees_all_gateways, now_s)
    # Another gateway may really be dead, and then its routers must not stay muted here.
    is_overdue = _has_lasted(MAX_RECOVERY_S, back_since_s, now_s)
    if _has_lasted(SETTLED_S, settled_since_s, now_s) or is_overdue or not sessions:
        return replace(state, restricted=False, back_since_s=None, settled_since_s=None)
    return replace(state, back_since_s=back_since_s, settled_since_s=settled_since_s)


def muted[T](known: frozenset[T], served: frozenset[T], before: frozenset[T], state: Isolation) -> frozenset[T]:
    """Return the known addresses to mute. `served` has those that the local flows answer for."""
    if not state.restricted:
        return frozenset()
    if state.recovering:
        return before & known
    if state.blocked:
        return known
    trusted = served - before if state.relapsed else served
    return known - trusted


def stale_addresses[T](
    served: Collection[T], elsewhere: Collection[T], works: bool, before_s: Mapping[T, float], now_s: float
) -> dict[T, float]:
    """Return the addresses that only stale flows serve here, each with the time another gateway claimed it.

    `served` comes from the flows, `elsewhere` has the addresses that others claim, and `before_s` is the previous
    result.
    """
    if works:
        return {}
    return {address: before_s.get(address, now_s) for address in served if address in elsewhere}


def _has_lasted(duration_s: float, since_s: float | None, now_s: float) -> bool:
    return since_s is not None and now_s - since_s >= duration_s
