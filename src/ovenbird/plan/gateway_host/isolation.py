"""Decides for which addresses a gateway that is or was isolated must not send traffic. Pure.

When all of a gateway's tunnels are down, other gateways take over, and its own ovn-controller releases its routers. An
ovn-controller that is hung, stopped or without SB cannot do that, so the host would keep answering ARP for addresses
that have moved. In that case all its traffic is blocked.

When the tunnels recover, their sessions come up one at a time over about a second. ovn-controller considers the peers
that it does not see yet dead and answers for their routers, and its SB data may be stale. A recovering gateway
therefore mutes the addresses that it did not serve until it sees all other gateways and uses the SB members again, or
until a timeout. Unknown state never mutes anything.

If all gateways are isolated, as when a switch restarts, none has taken over, and muting would only prolong the outage.
They tell each other so on the external network.

The flows of a dead or hung ovn-controller also keep answering until it is replaced. Addresses that another gateway has
claimed in the meantime are muted.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import TypeVar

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
RELAPSE_S = ALONE_S + WORKS_S
"""If the tunnels fail again during a recovery, how long ovn-controller may take to release what it has claimed."""
HEARD_S = 2.5
"""How long another gateway counts as isolated after its beacon. Their first tunnels recover up to 2 s apart."""

STALE_AFTER_S = 0.7
"""How long another gateway must have claimed an address. The senders have switched to it by then."""

T = TypeVar("T")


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
    isolated = is_isolated(sessions)
    alone_since_s = _since(before.alone_since_s, isolated, now_s)
    works_since_s = _since(before.works_since_s, bool(works), now_s)
    fails_since_s = _since(before.fails_since_s, works is False, now_s)
    blocked = before.blocked
    if alone_since_s is None or (works_since_s is not None and now_s - works_since_s >= WORKS_S):
        blocked = False
    elif fails_since_s is not None and now_s - alone_since_s >= ALONE_S and now_s - fails_since_s >= FAILS_S:
        blocked = True
    is_recent = alone_since_s is not None and now_s - alone_since_s < RELAPSE_S
    now = replace(
        before,
        blocked=blocked,
        relapsed=is_recent and (before.recovering or before.relapsed),
        alone_since_s=alone_since_s,
        works_since_s=works_since_s,
        fails_since_s=fails_since_s,
    )
    if is_shared:
        return replace(now, blocked=False, restricted=False, back_since_s=None, settled_since_s=None)
    if alone_since_s is not None:
        restricted = before.restricted or now_s - alone_since_s >= ALONE_S
        return replace(now, restricted=restricted, back_since_s=None, settled_since_s=None)
    return (
        _evaluate_recovery(now, sessions, gateways, fresh and works is not False, now_s) if before.restricted else now
    )


def _evaluate_recovery(
    now: Isolation, sessions: Mapping[str, bool | None], gateways: Collection[str], fresh: bool, now_s: float
) -> Isolation:
    """Decide whether a recovering gateway can trust its view of the other gateways again."""
    back_since_s = now_s if now.back_since_s is None else now.back_since_s
    settled = fresh and all(up for peer, up in sessions.items() if peer in gateways)
    settled_since_s = _since(now.settled_since_s, settled, now_s)
    enough = settled_since_s is not None and now_s - settled_since_s >= SETTLED_S
    if enough or now_s - back_since_s >= MAX_RECOVERY_S or not sessions:
        return replace(now, restricted=False, back_since_s=None, settled_since_s=None)
    return replace(now, back_since_s=back_since_s, settled_since_s=settled_since_s)


def muted(known: frozenset[T], served: frozenset[T], before: frozenset[T], state: Isolation) -> frozenset[T]:
    """Return the known addresses to mute. `served` has those that the local flows answer for."""
    if not state.restricted:
        return frozenset()
    if state.recovering:
        return before & known
    trusted = served - before if state.relapsed else served
    return known if state.blocked else known - trusted


def stale_addresses(
    served: Collection[T], elsewhere: Collection[T], works: bool, before_s: Mapping[T, float], now_s: float
) -> dict[T, float]:
    """Return the addresses that only stale flows serve here, each with the time another gateway claimed it.

    `served` comes from the flows, `elsewhere` has the addresses that others claim, and `before_s` is the previous
    result.
    """
    return {} if works else {one: before_s.get(one, now_s) for one in served if one in elsewhere}


def _since(before_s: float | None, holds: bool, now_s: float) -> float | None:
    return (now_s if before_s is None else before_s) if holds else None
