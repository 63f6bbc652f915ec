"""Health rules for the gateways' IP probes (`plan.gateways.ip_paths`). Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from ovenbird.model.problems import first_few
from ovenbird.model.reports.ip_paths import IpPath, describe_failure
from ovenbird.plan.gateways.health import BY_IPV6, NEXT_HOP
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.reason import Note, Reason, Remedy, StatusFinding, degraded, warning

_CHOOSE_MONITORS = "set `monitors` of the ExternalNetwork to addresses that reply to ping"


def ip_path_findings(snapshot: Snapshot, explained: Collection[str]) -> Iterator[Reason]:
    """Yield the paths that fail. `explained` are the gateways for which another check has already found a fault."""
    reported = set(explained)
    for name, results in _failing_paths(snapshot):
        working = [gateway for gateway, result in results.items() if result.is_working]
        failing = {gateway: result for gateway, result in results.items() if result.is_failing}
        if working:
            for gateway in sorted(failing.keys() - reported):
                reported.add(gateway)
                yield _own_failure(name, gateway, failing[gateway], working)
        elif _has_stopped(results.values()) and failing.keys() - reported:
            yield _shared_failure(name, failing)


def ip_path_warnings(snapshot: Snapshot) -> Iterator[StatusFinding]:
    """Yield the networks whose probes prove nothing, because the target ignores or limits them."""
    for name, results in _failing_paths(snapshot):
        active = [result for result in results.values() if result.is_active]
        is_shared = bool(active) and all(result.is_failing for result in active)
        if not is_shared or _has_stopped(results.values()):
            continue
        if any(result.has_answered for result in results.values()):
            evidence = f"{active[0].target} limits ICMP, or loses packets from every gateway"
        else:
            evidence = f"{active[0].target} has never replied to a probe"
        message = f"the gateways' IP forwarding for external network {_network(name)} is not verified: {evidence}"
        yield warning("network.not_verified", _network(name), message, Note(_CHOOSE_MONITORS))


def _failing_paths(snapshot: Snapshot) -> Iterator[tuple[str, dict[str, IpPath]]]:
    """Yield each path that fails on some gateway, with the results of all."""
    by_name: dict[str, dict[str, IpPath]] = {}
    for gateway, report in sorted(snapshot.reports.items()):
        for name, result in report.facts.fitness.ip_paths.items():
            by_name.setdefault(name, {})[gateway] = result
    for name, results in sorted(by_name.items()):
        if any(result.is_failing for result in results.values()):
            yield name, results


def _has_stopped(results: Collection[IpPath]) -> bool:
    """Whether a target that used to reply without loss now replies to no gateway that has routers."""
    active = [result for result in results if result.is_active]
    is_silent = bool(active) and all(result.is_silent and not result.is_lossy for result in active)
    return is_silent and any(result.has_answered for result in results)


def _network(name: str) -> str:
    return name.removesuffix(BY_IPV6).removeprefix(NEXT_HOP)


def _own_failure(name: str, gateway: str, result: IpPath, working: list[str]) -> Reason:
    message = (
        f"gateway {gateway} does not forward for external network {_network(name)}: "
        f"{describe_failure(result)}, although those of {first_few(working)} pass"
    )
    hint = (
        f"On {gateway}, look for forward chains in `nft list ruleset` and for errors in `ip -s link`, and check the "
        "filters of its switch ports. If it does not return after the repair, restart its agent"
    )
    return degraded("gateway.no_forwarding", gateway, message, Remedy(hint))


def _shared_failure(name: str, failing: dict[str, IpPath]) -> Reason:
    targets = first_few(sorted({result.target for result in failing.values()}))
    message = (
        f"external network {_network(name)} may be cut off: "
        f"{targets} no longer replies to the IP probes of {first_few(list(failing))}"
    )
    hint = f"Check the upstream router, and the firewalls of the gateways. If traffic flows, {_CHOOSE_MONITORS}"
    return degraded("network.no_reply", _network(name), message, Remedy(hint))
