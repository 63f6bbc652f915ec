"""Observes prepared takeovers. A paused ovn-controller stands for one that computes for seconds at a large site."""

import contextlib
import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from tests.lab.guest_events import shell
from tests.waiting import complete_lines

from ovenbird.host.gateways.takeover.messages import COOKIE, COOKIE_MASK, GROUPS
from ovenbird.host.openflow.flow_copies import UNUSED_TABLE
from ovenbird_lab.lab.faults.daemons import control_socket
from ovenbird_lab.lab.node import Node

OFCTL = "ovs-ofctl -O OpenFlow15 --no-stats --no-names"
_FLOW = re.compile(r"^ (?:cookie=(\w+), )?(?:table=(\d+), )?(?:hard_timeout=\d+, )?(.*?) ?actions=(.*)$", re.M)


class Flow(NamedTuple):
    table: int
    match: str
    actions: str
    """With the content of each group in place of its number."""


def groups(node: Node) -> dict[int, str]:
    found = re.findall(r"group_id=(\d+),(.*)", shell(node, f"{OFCTL} dump-groups br-int"))
    return {int(number): content for number, content in found}


def flows(node: Node) -> dict[Flow, int]:
    """Return the flows of br-int with their cookies. A copy has the match of its original."""
    dump, contents, found = shell(node, f"{OFCTL} dump-flows br-int"), groups(node), {}
    for cookie, table, match, actions in _FLOW.findall(dump):
        spelled = re.sub(r"group:(\d+)", lambda group: f"group({contents.get(int(group[1]))})", actions)
        flow = Flow(int(table or 0), match.replace("conj_id=0,", ""), spelled)
        found[flow] = max(found.get(flow, 0), int(cookie or "0", 16))
    return found


def copies(node: Node) -> set[Flow]:
    return {flow for flow in own_flows(node) if flow.table != UNUSED_TABLE}


def own_flows(node: Node) -> set[Flow]:
    return {flow for flow, cookie in flows(node).items() if cookie & COOKIE_MASK == COOKIE}


def has_nothing_of_ours(node: Node) -> bool:
    return not own_flows(node) and not any(number in GROUPS for number in groups(node))


def events(node: Node, name: str) -> list[dict[str, Any]]:
    lines = complete_lines(node.logs()["agent"])
    return [json.loads(line) for line in lines if f'"{name}"' in line]


@contextlib.contextmanager
def computing(node: Node) -> Iterator[None]:
    shell(node, "ovn-appctl -t ovn-controller debug/pause")
    try:
        yield
    finally:
        shell(node, "for step in debug/resume inc-engine/recompute; do ovn-appctl -t ovn-controller $step; done")


def tell_northd(central: Node, command: str) -> None:
    if central.is_up:
        control = control_socket("northd", central.daemon("northd"))
        central.run(["ovs-appctl", "-T", "5", "-t", control, command]).checked()


@contextlib.contextmanager
def northd_paused(central: Node) -> Iterator[None]:
    tell_northd(central, "pause")
    try:
        yield
    finally:
        tell_northd(central, "resume")
