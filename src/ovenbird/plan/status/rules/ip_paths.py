"""Health rules for the gateways' IP probes (`plan.gateways.health.ip_paths`). Pure."""

from collections.abc import Collection, Iterator, Mapping

from ovenbird.model.problems import first_few
from ovenbird.model.reports.ip_paths import IpPath, describe_failure
from ovenbird.plan.gateways.requirements import BY_IPV6, NEXT_HOP
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.reason import Note, Reason, Remedy, StatusFinding, degraded, warning
from ovenbird.plan.status.rule import Rule

_CHOOSE_MONITORS = "set `monitors` of the ExternalNetwork to addresses that reply to ping"


def ip_path_findings(snapshot: Snapshot, explained: Collection[str]) -> Iterator[Reason]:
    """Yield the paths that pass no packets. For the `explained` gateways, another check has found a fault already."""
    reported = set(explained)
    for name, results in _silent_paths(snapshot):
        avoided = _avoided(snapshot, results)
        for gateway in sorted(avoided - reported):
            reported.add(gateway)
            yield _own_failure(name, gateway, results[gateway])
        stopped = {gateway: one for gateway, one in results.items() if _has_stopped(one, results.values())}
        if stopped.keys() - reported - avoided:
            yield _unattributed_failure(name, stopped)


def gateways_without_ip(snapshot: Snapshot) -> set[tuple[str, str]]:
    """Return each gateway that receives no IP packets while another does, with the name of the path."""
    return {
        (gateway, name)
        for name, results in _silent_paths(snapshot)
        for gateway in _avoided(snapshot, results)
        if results[gateway].is_blocked
    }


def ip_path_warnings(snapshot: Snapshot) -> Iterator[StatusFinding]:
    """Yield the networks whose probes prove nothing, because the target seems to ignore them."""
    for name, results in _silent_paths(snapshot):
        avoided = _avoided(snapshot, results)
        silent = (gateway for gateway, one in results.items() if one.is_active and one.is_silent)
        gateways = [
            name for name in silent if name not in avoided and not _has_stopped(results[name], results.values())
        ]
        if not gateways:
            continue
        result = results[gateways[0]]
        evidence = "no longer replies to its probes" if result.has_answered else "has never replied to a probe"
        message = (
            f"the IP forwarding of {first_few(gateways)} for external network {_network(name)} is not verified: "
            f"{result.target} {evidence}"
        )
        hint = (
            f"If its routers have no traffic, run `ovenbird gateway drain {gateways[0]}`. Otherwise {_CHOOSE_MONITORS}"
        )
        yield warning("network.not_verified", _network(name), message, Note(hint))


def _silent_paths(snapshot: Snapshot) -> Iterator[tuple[str, dict[str, IpPath]]]:
    """Yield each path that is silent on some gateway, with the results of all."""
    by_name: dict[str, dict[str, IpPath]] = {}
    for gateway, report in sorted(snapshot.reports.items()):
        for name, result in report.facts.fitness.ip_paths.items():
            by_name.setdefault(name, {})[gateway] = result
    for name, results in sorted(by_name.items()):
        if any(result.is_silent for result in results.values()):
            yield name, results


def _avoided(snapshot: Snapshot, results: Mapping[str, IpPath]) -> set[str]:
    """Return the gateways that the controller avoids because of this silence."""
    reasons = {(gateway.name, gateway.unfit) for gateway in snapshot.fitness}
    return {
        name for name, result in results.items() if result.is_silent and (name, describe_failure(result)) in reasons
    }


def _has_stopped(result: IpPath, results: Collection[IpPath]) -> bool:
    """Whether a gateway with routers receives nothing, although the target is known to reply."""
    has_answered = any(other.has_answered and other.target == result.target for other in results)
    return result.is_active and result.is_blocked and has_answered


def _network(name: str) -> str:
    return name.removesuffix(BY_IPV6).removeprefix(NEXT_HOP)


def _own_failure(name: str, gateway: str, result: IpPath) -> Reason:
    message = (
        f"gateway {gateway} does not forward for external network {_network(name)}: "
        f"{describe_failure(result)}, although those of another gateway pass"
    )
    hint = (
        f"On {gateway}, look for forward chains in `nft list ruleset` and for errors in `ip -s link`, and check the "
        "filters of its switch ports. A router will try it again, so drain it until it is repaired"
    )
    return degraded(Rule.GATEWAY_NO_FORWARDING, gateway, message, Remedy(hint))


def _unattributed_failure(name: str, stopped: Mapping[str, IpPath]) -> Reason:
    targets = first_few(sorted({result.target for result in stopped.values()}))
    message = (
        f"external network {_network(name)} may be cut off: "
        f"{targets} no longer replies to the IP probes of {first_few(list(stopped))}, and no other packet arrives"
    )
    drain = f" `ovenbird gateway drain {min(stopped)}` tries another gateway." if len(stopped) == 1 else ""
    hint = f"Check the upstream router, and the firewalls of the gateways.{drain} If traffic flows, {_CHOOSE_MONITORS}"
    return degraded(Rule.NETWORK_NO_REPLY, _network(name), message, Remedy(hint))
