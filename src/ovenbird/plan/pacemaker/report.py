"""Parses Pacemaker's status from the output of crm_mon(8)."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from xml.etree.ElementTree import Element, fromstring

from ovenbird.plan.pacemaker.resources import ADDRESS, DATABASES


@dataclass(frozen=True, slots=True, kw_only=True)
class Failure:
    """A failed resource action that has not been cleaned up."""

    what: str
    """Such as `ovenbird-databases_promote_0`."""
    host: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class FailedFencing:
    """A failed attempt to fence a host."""

    host: str
    completed: str
    """The time, as Pacemaker prints it."""
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PacemakerReport:
    """Pacemaker's view of its nodes and of the databases, from one host."""

    has_quorum: bool
    online: tuple[str, ...]
    offline: tuple[str, ...]
    """Includes the `unclean` hosts, which are not known to be powered off."""
    unclean: tuple[str, ...]
    """Hosts that must be fenced before another host takes over."""
    standby: tuple[str, ...]
    promoted: tuple[str, ...]
    """Hosts on which the databases are active. There is never more than one."""
    address_at: str
    """The host that has the virtual IP, or ""."""
    is_fencing: bool
    """Whether fencing is enabled."""
    failed_fencing: FailedFencing | None
    """The last fencing attempt, if it failed."""
    in_maintenance: bool
    """Whether Pacemaker is in maintenance mode."""
    failures: tuple[Failure, ...]
    idle_fences: tuple[str, ...] = ()
    """Fencing devices that are currently unusable because their BMCs do not respond."""
    missing_votes: int = 0
    """Votes of offline hosts and of an unreachable witness."""
    with_witness_vote: tuple[str, ...] = ()
    """The hosts that the witness votes for. Each has its own connection, and counts the vote only for itself."""


def read_report(text: str) -> PacemakerReport:
    """Parse the output of `crm_mon --one-shot --output-as=xml`. Raises ValueError if it is invalid."""
    try:
        root = fromstring(text)
    except SyntaxError as error:
        raise ValueError(f"invalid crm_mon output: {error}") from error
    center, options = root.find("summary/current_dc"), root.find("summary/cluster_options")
    if center is None or options is None:
        raise ValueError("invalid crm_mon output: the summary is missing")
    nodes = root.findall("nodes/node")
    address = [each for each in root.iter("resource") if each.get("id") == ADDRESS and _is(each, "active")]
    return PacemakerReport(
        has_quorum=_is(center, "with_quorum"),
        online=_names(nodes, "online"),
        offline=tuple(sorted(node.get("name", "") for node in nodes if not _is(node, "online"))),
        unclean=_names(nodes, "unclean"),
        standby=_names(nodes, "standby"),
        promoted=tuple(sorted(_promoted(root))),
        address_at=next((node.get("name", "") for each in address for node in each.iter("node")), ""),
        is_fencing=_is(options, "stonith-enabled"),
        failed_fencing=_failed_fencing(root),
        idle_fences=tuple(
            each.get("id", "")
            for each in root.findall("resources/resource")
            if each.get("resource_agent", "").startswith("stonith:") and not _is(each, "active")
        ),
        in_maintenance=_is(options, "maintenance-mode"),
        failures=tuple(
            Failure(
                what=each.get("op_key", ""),
                host=each.get("node", ""),
                reason=each.get("exitreason", "") or each.get("exitstatus", ""),
            )
            for each in root.findall("failures/failure")
        ),
    )


def read_missing_votes(text: str) -> int:
    """Return the number of missing votes in the output of corosync-quorumtool(8)."""
    expected, total = (re.search(rf"^{name} votes:\s+(\d+)", text, re.M) for name in ("Expected", "Total"))
    return int(expected[1]) - int(total[1]) if expected and total else 0


def read_witness_votes(text: str) -> tuple[str, ...]:
    """Return the hosts whose quorum device is alive and voting in the output of corosync-quorumtool(8)."""
    return tuple(re.findall(r"\sA,V,N?MW +(\S+)", text))


def _is(element: Element, name: str) -> bool:
    return element.get(name) == "true"


def _names(nodes: list[Element], state: str) -> tuple[str, ...]:
    return tuple(sorted(node.get("name", "") for node in nodes if _is(node, state)))


def _promoted(root: Element) -> Iterator[str]:
    for each in root.iter("resource"):
        is_database = each.get("id", "").partition(":")[0] == DATABASES
        if is_database and each.get("role") in {"Promoted", "Master"}:  # "Master" before Pacemaker 2.1
            yield from (node.get("name", "") for node in each.iter("node"))


def _failed_fencing(root: Element) -> FailedFencing | None:
    """Return the last finished fencing attempt if it failed.

    Events are listed newest first, and Pacemaker retries.
    """
    events = (event for event in root.findall("fence_history/fence_event") if event.get("status") != "pending")
    event = next(events, None)
    if event is None or event.get("status") != "failed":
        return None
    reason = event.get("exit-reason") or "the fencing device failed"
    return FailedFencing(host=event.get("target", ""), completed=event.get("completed", ""), reason=reason)
