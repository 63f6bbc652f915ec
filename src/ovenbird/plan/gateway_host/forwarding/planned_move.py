"""Decides a host's part in a planned move (ADR 0010). Every step ends automatically if the controller fails. Pure."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.plan.gateway_host.announcing.schedule import Announcement

MAX_PAUSE_S = 3.5
"""A pause ends this long after its last renewal. The new gateway waits as long for paused senders."""
SUPPRESS_S = 2.5
"""If an address is still served here this long after it should have moved, announcements resume."""
MAX_SUPPRESS_S = 10.0
"""The limit while another gateway claims the router. With many routers, the flows here take seconds to disappear."""
LOCAL_SENDERS_S = 0.4
"""How long an old gateway with workloads stays paused after it has stopped announcing.

Their packets still leave from here, while the replies arrive at the new gateway, which may lack their connections.
"""
WITHDRAW_DELAY_S = 0.1
"""Delay before a suppressed address' route is withdrawn. The new gateway advertises it when it learns of that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Requests:
    """What the controller asks for. Requests are identified by their numbers; 0 means none."""

    own: int = 0
    """The request that this host pause."""
    silence: frozenset[str] = frozenset()
    """The router MAC addresses that this host must stop announcing."""
    senders: int = 0
    """The request for which senders are paused, so that they still use the old gateways."""
    renewals: int = 0
    """Increases whenever the controller shows that it is still carrying out the move."""
    has_workloads: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Move:
    """The state that is kept between decisions. Times are monotonic."""

    requests: Requests = Requests()
    pause_until_s: float = -math.inf
    early_until_s: float = -math.inf
    served_before: frozenset[Announcement] = frozenset()
    """What this host served when the senders were paused."""
    suppressed_s: Mapping[Announcement, float] = field(default_factory=dict)
    """Address that another gateway now announces -> since when."""

    def withdrawn(self, now_s: float) -> frozenset[Announcement]:
        """Return the addresses that another gateway now advertises, and that this one forwards a little longer."""
        return frozenset(address for address, at_s in self.suppressed_s.items() if now_s - at_s >= WITHDRAW_DELAY_S)


def advance(
    before: Move,
    requests: Requests,
    served: frozenset[Announcement],
    claimed_elsewhere: frozenset[Announcement],
    now_s: float,
    *,
    has_lost_gateway: bool = False,
) -> Move:
    """Return the state after these observations. A failed gateway ends the pause, so that the host can fail over."""
    previous = before.requests
    if requests == previous and not (before.suppressed_s or has_lost_gateway):
        return before
    is_renewed = requests.renewals != previous.renewals
    pause_until_s = _deadline_s(previous.own, requests.own, before.pause_until_s, now_s, is_renewed=is_renewed)
    early_until_s = _deadline_s(previous.senders, requests.senders, before.early_until_s, now_s, is_renewed=is_renewed)
    if has_lost_gateway:
        pause_until_s = early_until_s = -math.inf
    # An address that is still here after the move has been abandoned must be announced again.
    suppressed_s = {
        address: at_s
        for address, at_s in before.suppressed_s.items()
        if address in served and now_s - at_s < (MAX_SUPPRESS_S if address in claimed_elsewhere else SUPPRESS_S)
    }
    # A request that arrives after the pause has ended is outdated: the routers may have stayed.
    if requests.silence != previous.silence and now_s < pause_until_s:
        suppressed_s |= {address: now_s for address in served if address.mac in requests.silence}
    if requests.silence and requests.has_workloads:
        is_known = (requests.own, requests.silence) == (previous.own, previous.silence)
        pause_until_s = min(pause_until_s, before.pause_until_s if is_known else now_s + LOCAL_SENDERS_S)
    return Move(
        requests=requests,
        pause_until_s=pause_until_s,
        early_until_s=early_until_s,
        served_before=before.served_before if previous.senders == requests.senders else served,
        suppressed_s=suppressed_s,
    )


def _deadline_s(previous_request: int, request: int, deadline_s: float, now_s: float, *, is_renewed: bool) -> float:
    """Return the deadline of a request. It cannot be renewed once it has passed, because the host has moved on."""
    if not request:
        return -math.inf
    is_extended = request != previous_request or (is_renewed and now_s < deadline_s)
    return now_s + MAX_PAUSE_S if is_extended else deadline_s
