"""Describes a drill as JSON or text: its requirements, load, faults, limits and invariants.

Pure. The description must contain only values that the catalogue and the evaluation actually use.
"""

from typing import Any

from ovenbird_lab.drill.catalogue.script import Count, Detector, Drill, Each, Heal, Hold, Inject, Ready, Return, Step
from ovenbird_lab.drill.judge.expect import Expect
from ovenbird_lab.drill.judge.validity import DELIVERY_FLOOR, WRITE_FLOOR

RETURNS = {
    Return.NONE: "no recovery is needed",
    Return.HEALTHY: "the failed component is running again and the cluster is healthy",
    Return.GATEWAY: "the router has failed back to the gateway that failed",
}


def drill_to_json(drill: Drill) -> dict[str, Any]:
    """Return a drill in the format of `drill list -o json`. `_ms` and `_s` are units, and null means no limit."""
    return {
        "name": drill.name,
        "what": drill.what,
        "needs": {
            "centrals": drill.needs.centrals,
            "gateways": drill.needs.gateways,
            "computes": drill.needs.computes,
            **({"databases": "active-backup"} if drill.needs.active_backup else {}),
        },
        "load": {
            "packets_every_ms": drill.spacing_ms,
            "streams": _streams(drill),
            "answered_floor": DELIVERY_FLOOR,
            "writes_per_s": drill.writes_per_s,
            "acknowledged_floor": WRITE_FLOOR,
            "reads_per_s": drill.writes_per_s,
            "more_routers": drill.more_routers,
        },
        "steps": [_step(step) for step in drill.steps],
        "returns": RETURNS[drill.returns],
        "return_timeout_s": drill.return_timeout_s,
        "detector": None if drill.detector is Detector.NONE else drill.detector.value,
        "expect": _expected(drill.expect, drill.overlap_ms),
        "safe_live": drill.is_safe_live,
        "baseline": drill.has_baseline,
        "expected_failure": drill.expected_failure,
    }


def drill_to_text(drill: Drill) -> str:
    """Return the description of a drill as text."""
    data = drill_to_json(drill)
    load, expect = data["load"], data["expect"]
    needs = ", ".join(f"{count} {role}" for role, count in data["needs"].items())
    writes = f"{load['writes_per_s']:g} writes and {load['reads_per_s']:g} reads per second"
    floors = (
        f"{load['answered_floor']:.0%} of packets answered, {load['acknowledged_floor']:.0%} of writes acknowledged"
    )
    limits = [f"{name} {_limit(limit)}" for name, limit in expect["streams_ms"].items()]
    limits.append(f"other streams {_limit(expect['other_streams_ms'])}")
    limits.append(f"writes {_limit(expect['writes_ms'])}")
    if expect["return_ms"] is not None:
        limits.append(f"recovery {_limit(expect['return_ms'])}")
    lines = [
        f"{drill.name}: {drill.what}",
        f"  requires     {needs}",
        f"  load         {load['streams']}, each with one packet every {load['packets_every_ms']:g} ms; {writes}",
        f"  valid if     {floors} before the fault",
        f"  steps        {'; '.join(data['steps'])}",
        f"  ends when    {data['returns']}; timeout {drill.return_timeout_s:g} s",
        f"  limits       {', '.join(limits)}",
        f"  invariants   {', '.join(expect['invariants'])}",
        f"  safe live    {'yes' if drill.is_safe_live else 'no'}",
        f"  baseline     {'yes' if drill.has_baseline else 'no'}",
    ]
    if drill.expected_failure:
        lines.append(f"  known issue  {drill.expected_failure}")
    return "\n".join(lines)


def _streams(drill: Drill) -> str:
    if drill.is_idle:
        return "pings to the router from the upstream host"
    if drill.has_sessions:
        return "one long-lived TCP connection on each path through a gateway"
    usual = "ICMP, UDP and TCP between workloads and to and from the external network"
    spread = f", 16 flows through a router in {drill.mode} mode" if drill.mode else ""
    return usual + spread + (", pings to 8 additional routers" if drill.more_routers else "")


def _step(step: Step) -> str:
    match step:
        case Inject(kind=kind, target=target, params=params):
            return f"{kind} on {target}" + "".join(f" {key}={value}" for key, value in params.items())
        case Hold(seconds=seconds):
            return f"wait {seconds:g} s"
        case Heal(kind=kind, target=target):
            return " ".join(filter(None, ("heal", kind, target)))
        case Ready(timeout_s=timeout_s):
            return f"wait up to {timeout_s:g} s until the cluster is healthy"
        case Count():
            return "count the active routers on each gateway"
        case Each(target=target, steps=steps):
            return f"for each of {target}, in random order: {', '.join(_step(inner) for inner in steps)}"


def _expected(expect: Expect, overlap_ms: float | None) -> dict[str, Any]:
    return {
        "streams_ms": dict(expect.streams),
        "other_streams_ms": expect.others_ms,
        "writes_ms": expect.write_outage_ms,
        "return_ms": expect.return_outage_ms,
        "two_gateways_answer_ms": overlap_ms,
        "felt_by": expect.effect.value,
        "router_leaves": expect.moves,
        "succeeded": list(expect.failovers),
        "sessions_survive": expect.sessions_survive,
        "invariants": list(expect.invariants),
    }


def _limit(limit_ms: float | None) -> str:
    return "unlimited" if limit_ms is None else f"{limit_ms:g} ms"
