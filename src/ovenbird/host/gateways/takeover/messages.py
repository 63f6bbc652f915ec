"""Turns the active gateway's flows of one port into the messages of a standby's bundle."""

from base64 import b64decode
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from ovenbird.host.openflow import flow_copies
from ovenbird.host.openflow.connection import Message
from ovenbird.host.openflow.flow_copies import Flow
from ovenbird.host.wire.replication_protocol import FlowCopy
from ovenbird.plan.gateway_host.forwarding.takeover import Takeover

COOKIE, COOKIE_MASK = int.from_bytes(b"ovtk") << 32, 0xFFFFFFFF << 32
"""The rest of a cookie is the number of its bundle."""
GROUPS = range(0xF0000000, 0xFFFFFF00)
"""ovn-controller numbers its groups from 1."""
LIFETIME_S = 30
"""The flows expire if the agent has died before it could delete them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Local:
    """What the standby's own br-int has."""

    flows: Sequence[Flow]
    """The physical flows of the port and of its redirect port."""
    meters: Mapping[str, int]
    free_groups: Iterator[int]


class Content(NamedTuple):
    """What has to be known about a bundle after it has been filled."""

    groups: Sequence[int]
    expiry: Message
    """It is sent with the commit, and makes the flows expire after `LIFETIME_S`."""
    fingerprint: int
    """Equal for two copies of the same flows."""


def bundle_of(port: Takeover, copy: FlowCopy, local: Local, number: int) -> tuple[list[Message], Content]:
    """Return the messages of a bundle, and what they add. Raises ValueError if the port must be left to OVN."""
    flows = [flow_copies.parse_flow(b64decode(each)) for each in copy.flows]
    described = [b64decode(each) for each in copy.groups]
    groups = {flow_copies.group_number(each): next(local.free_groups) for each in described}
    datapaths = {**dict(port.logical), port.redirect_cookie: port.ingress.datapath_key}
    if not all(flow.cookie in datapaths and flow.is_in(datapaths[flow.cookie]) for flow in flows):
        raise ValueError("a flow belongs to another router")
    fingerprint = hash((frozenset(flows), frozenset(described)))
    try:
        flows = [
            replace(
                flow,
                actions=flow_copies.renumbered(
                    flow.actions, groups.__getitem__, lambda at: local.meters[copy.meters[str(at)]]
                ),
            )
            for flow in flows
        ]
    except KeyError as error:
        raise ValueError(f"this gateway lacks the group or meter {error}") from error
    logical = [flow for flow in flows if flow.cookie != port.redirect_cookie]
    physical = _physical(port, [flow for flow in flows if flow.cookie == port.redirect_cookie], local.flows)
    messages = [flow_copies.add_group(each, groups) for each in described]
    cookie, added = COOKIE | number, (*logical, *physical)
    messages += (flow_copies.add_flow(flow, cookie) for flow in added)
    expiry = flow_copies.expiry(cookie, {flow.table for flow in added})
    return messages, Content(list(groups.values()), flow_copies.add_flow(expiry, cookie, LIFETIME_S), fingerprint)


def _physical(port: Takeover, theirs: Sequence[Flow], ours: Sequence[Flow]) -> list[Flow]:
    """Return the flows that deliver the packets for the redirect port here, instead of through a tunnel."""
    with_zones = [flow for flow in ours if flow.cookie == port.port_cookie and theirs and flow.table == theirs[0].table]
    to_tunnels = [flow for flow in ours if flow.cookie == port.redirect_cookie]
    if len(theirs) != 1 or len(with_zones) != 1 or any(flow.table != theirs[0].table - 1 for flow in to_tunnels):
        raise ValueError("its physical flows have an unknown form")
    hiding = (flow_copies.bypassing(flow, theirs[0].table) for flow in to_tunnels)
    return [flow_copies.with_zones_of(theirs[0], with_zones[0]), *hiding]
