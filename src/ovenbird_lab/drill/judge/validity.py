"""Decides whether a run is valid: the machine did not distort it, and the fault hit the intended target.

- Before the fault, the load must have been running and packet delays must have been low.
- The machine must not have stalled. A hypervisor occasionally pauses a virtual machine, or one of its CPUs, for tens to
  hundreds of milliseconds. Probes run in several places at the highest priority, so if none of them *sent* anything,
  nothing ran. The kernel reports the loss of a single CPU as steal time. This applies only to labs: a live drill has
  one probe, and its host may itself be slow.
- The injector verifies that the fault took effect. The recorded cluster state must show that the target was the right
  one and that another host took over. The outage must not be shorter than the timers allow.
- The record must contain evidence for every invariant.

Pure functions of the record.
"""

from collections.abc import Iterable, Mapping, Sequence

from ovenbird_lab.drill.judge.expect import QUIET_MS, Effect, Expect
from ovenbird_lab.drill.judge.invariants import EAST_WEST, lost_in_queues, unproven
from ovenbird_lab.drill.record.databases import is_unobserved, unobserved_ms
from ovenbird_lab.drill.record.integrity import inconsistencies
from ovenbird_lab.drill.record.outage import DATAGRAMS, NS_PER_MS, SESSIONS, Gap, Record, largest
from ovenbird_lab.drill.record.record import (
    ARP_ANSWERED,
    CPU_STEAL,
    EPOCH_CHANGED,
    GATEWAY_CLAIMED,
    ROLE_CHANGED,
    RunRecord,
    Write,
)
from ovenbird_lab.drill.record.streams import before_fault, decisive_gaps, write_gap

DELIVERY_FLOOR = 0.99
"""Minimum fraction of requests that must get a reply before the fault."""
IN_FLIGHT_MS = 150.0
"""Requests sent this shortly before the fault may be lost to it, because they or their replies were in flight."""
WRITE_FLOOR = 0.5
"""Minimum fraction of writes that must be acknowledged before the fault."""
EFFECT_MS = 50.0
"""A fault has a measurable impact only if it causes a gap this much longer than the noise."""
WRITE_SPACINGS = 2
"""A write gap of at most this many normal write intervals is not a measurable impact either."""
NOISE_MS = 250.0
"""A machine that delays packets this long without a fault is too busy for measurements."""
MAX_STALL_MS = 25.0
"""On an idle machine, the longest time without any probe sending was 5 to 9 ms, rarely 16 ms, and once 67 ms."""
STOLEN_MS = 30.0
"""The kernel counts in steps of 10 ms, so the real value may be 20 ms. Shorter steal times are normal and tolerated."""
DEFAULT_SAMPLE_INTERVAL_MS = 500.0
"""Sampling interval assumed for records of earlier versions. The sampler has low priority and can be this late."""
STOLEN_SHARE = 0.5
"""Steal time below this fraction of a gap is not considered the cause of the gap."""
STREAM_SPACINGS = 3.0
"""The stall limit is raised to this many packet intervals if that is longer than `MAX_STALL_MS`."""
CONTROLLER = "controller"
PACKETS = DATAGRAMS | SESSIONS
"""Stream kinds that carry workload packets. API reads and NB commits are measured separately."""


def invalid_reasons(record: RunRecord, expect: Expect, outages: Mapping[str, Gap]) -> list[str]:
    """Return the reasons why a run is invalid. `outages` has the largest gap of each counted stream."""
    reasons = [
        f"{window.fault} on {', '.join(window.targets)}: the injector could not verify its effect"
        for window in record.meta.windows
        if not window.verified
    ]
    reasons += [*inconsistencies(record), *_machine_stall(record), *_insufficient_load(record)]
    reasons += _missing_impact(record, expect, outages) or _impossible_outage(record, expect, outages)
    if not record.meta.baseline:  # for stock OVN, only packets are evaluated
        reasons += _missing_gateway_failover(record) if expect.moves else []
        reasons += _missing_leader_failover(record, expect.failovers)
        reasons += [f"the record has no evidence for {name}" for name in unproven(record, expect.invariants)]
    reasons += unobserved_nb_outage(record, expect.streams["nb"]) if "nb" in expect.streams else []
    if EAST_WEST in expect.invariants and (dropped := lost_in_queues(record)):
        reasons.append(f"{dropped}: this machine is too busy to measure the impact of the fault")
    gaps = decisive_gaps(record, [one for one in packet_streams(record) if one.name in outages])
    # If traffic must be unaffected, steal time cannot cause a pass, and a gap within the limit shows that it was.
    harmless_ms = 0.0 if expect.effect is Effect.STREAMS or expect.moves else min(QUIET_MS, expect.others_ms or 0.0)
    return [*reasons, *_cpu_steal(record, [gap for gap in gaps if gap.ms > harmless_ms])]


def _insufficient_load(record: RunRecord) -> list[str]:
    """Return the problems with the load or the machine before the fault."""
    reasons = []
    if (waited_ms := noise_ms(record)) > NOISE_MS:
        reasons.append(f"packets were delayed by up to {waited_ms:.0f} ms before the fault: this machine is too busy")
    for stream in record.streams:
        if stream.kind not in PACKETS:
            continue
        ratio = stream.delivered_ratio(record.meta.load_started_ns, record.fault_ns - int(IN_FLIGHT_MS * NS_PER_MS))
        if ratio < DELIVERY_FLOOR:
            floor = f"the minimum is {DELIVERY_FLOOR:.0%}"
            reasons.append(f"{stream.name}: {ratio:.1%} of requests were answered before the fault, {floor}")
    early = _writes_before_fault(record)
    if record.writes and _acked(early) < WRITE_FLOOR * max(1, len(early)):
        reasons.append(f"{_acked(early)} of {len(early)} writes were acknowledged before the fault")
    return reasons


def _missing_impact(record: RunRecord, expect: Expect, outages: Mapping[str, Gap]) -> list[str]:
    """Return a reason if the fault did not have the impact that the drill expects."""
    worst_ms, quiet_ms = max((gap.ms for gap in outages.values()), default=0.0), noise_ms(record)
    unaffected = {name for name, gap in outages.items() if gap.ms < quiet_ms + EFFECT_MS}
    if expect.unaffected is not None and (safe := sorted(unaffected - expect.unaffected)):
        return [f"the fault did not affect {', '.join(safe)}"]
    # An observed failover is sufficient evidence: it may have been too fast to show in any stream.
    seen = expect.moves and not record.meta.baseline
    if expect.effect is Effect.STREAMS and not seen and worst_ms < quiet_ms + EFFECT_MS:
        noise = f"the noise was {quiet_ms:.0f} ms"
        return [f"the fault had no measurable impact: the largest gap was {worst_ms:.0f} ms and {noise}"]
    least_ms = EFFECT_MS + WRITE_SPACINGS * _spacing_ms(_writes_before_fault(record))
    write_ms = gap.ms if (gap := write_gap(record)) is not None else 0.0
    if expect.effect is Effect.WRITES and write_ms < least_ms:
        return [f"the fault had no measurable impact: the largest write gap was {write_ms:.0f} ms"]
    return []


def _impossible_outage(record: RunRecord, expect: Expect, outages: Mapping[str, Gap]) -> list[str]:
    """Return a reason if the traffic was back before BFD could have noticed the fault."""
    worst_ms, least_ms = max((gap.ms for gap in outages.values()), default=0.0), record.meta.detect_least_ms
    if expect.waits_for_bfd and worst_ms < least_ms:
        return [f"the outage of {worst_ms:.0f} ms is impossible: BFD needs at least {least_ms:.0f} ms"]
    return []


def _writes_before_fault(record: RunRecord) -> list[Write]:
    return [write for write in record.writes if write.sent_ns < record.fault_ns]


def _spacing_ms(writes: Sequence[Write]) -> float:
    return (writes[-1].sent_ns - writes[0].sent_ns) / (len(writes) - 1) / NS_PER_MS if len(writes) > 1 else 0.0


def _acked(writes: Sequence[Write]) -> int:
    return sum(write.outcome == "acked" for write in writes)


def unobserved_nb_outage(record: RunRecord, limit_ms: float = 0.0) -> list[str]:
    """Return a reason if the NB write outage was not observed and may have exceeded `limit_ms`."""
    nb = next((stream for stream in record.streams if stream.kind == "nb"), None)
    gap = largest(nb, record.fault_ns, record.meta.ended_ns) if nb is not None else None
    if gap is None or gap.ms <= limit_ms or not is_unobserved(record, "nb", gap):
        return []
    hidden_s, gap_s = unobserved_ms(record, "nb", gap) / 1000, gap.ms / 1000
    return [f"the NB write outage is unknown: NB could not be observed for {hidden_s:.1f} of {gap_s:.1f} s"]


def noise_ms(record: RunRecord) -> float:
    """Return the largest gap between packets before the fault."""
    return max((gap.ms for stream in packet_streams(record) for gap in before_fault(stream, record)), default=0.0)


def packet_streams(record: RunRecord) -> list[Record]:
    """Return the streams that carry workload packets."""
    return [stream for stream in record.streams if stream.kind in PACKETS]


def _machine_stall(record: RunRecord) -> list[str]:
    """Return a reason if all probes of a lab stopped sending for too long at the same time."""
    streams = [stream for stream in record.streams if stream.kind in DATAGRAMS]
    begin_ns, end_ns = record.meta.load_started_ns, record.meta.ended_ns
    sent = sorted(at_ns for stream in streams for _, at_ns in stream.sent if begin_ns <= at_ns <= end_ns)
    if record.meta.live or len(sent) < 2:
        return []
    limit_ms = max(MAX_STALL_MS, STREAM_SPACINGS * min(stream.interval_ms for stream in streams))
    times = Record(name="sent", interval_ms=0, sent=(), received=list(enumerate(sent)))
    stall = largest(times, sent[0], sent[-1])
    if stall.ms <= limit_ms:
        return []
    when = _relative_time(record, stall.start_ns)
    return [f"the machine stalled: no probe sent anything for {stall.ms:.0f} ms, {when}"]


def _cpu_steal(record: RunRecord, decisive: Iterable[Gap]) -> list[str]:
    """Return a reason for the first measured gap that overlaps significant CPU steal time."""
    taken = [event for event in record.timeline if event.kind == CPU_STEAL and event.data["ms"] >= STOLEN_MS]
    for gap in decisive:
        for event in taken:
            since_ms = event.data["ms"] + event.data.get("between_ms", DEFAULT_SAMPLE_INTERVAL_MS)
            begin_ns = event.at_ns - round(since_ms * NS_PER_MS)
            if begin_ns < gap.end_ns and gap.start_ns < event.at_ns and event.data["ms"] >= STOLEN_SHARE * gap.ms:
                return [f"{event.what}, {_relative_time(record, event.at_ns)}, in a gap of {gap.ms:.0f} ms"]
    return []


def _relative_time(record: RunRecord, at_ns: int) -> str:
    when_s = (at_ns - record.fault_ns) / NS_PER_MS / 1000
    return f"{abs(when_s):.1f} s {'after' if when_s >= 0 else 'before'} the fault"


def _missing_gateway_failover(record: RunRecord) -> list[str]:
    """Return a reason if the record shows no failover away from the targeted gateway."""
    claims = sorted((one for one in record.timeline if one.kind == GATEWAY_CLAIMED), key=lambda one: one.at_ns)
    before = {one.subject: str(one.data["chassis"]) for one in claims if one.at_ns < record.fault_ns}
    targets = {node for window in record.meta.windows for node in window.targets}
    hit = {port for port, chassis in before.items() if chassis in targets}
    if not hit:
        active_gateways = ", ".join(sorted(set(before.values()))) or "no observed gateway"
        return [f"the fault hit {', '.join(sorted(targets))}, but the router was active on {active_gateways}"]
    later = [one for one in claims if one.at_ns >= record.fault_ns and one.subject in hit]
    if any(one.data["chassis"] not in ("", before[one.subject]) for one in later):
        return []
    # SB may have been off and so recorded no claims. In that case the ARP replies show the failover.
    answers = [one for one in record.timeline if one.kind == ARP_ANSWERED and one.at_ns >= record.fault_ns]
    if any(one.data["node"] not in targets for one in answers):
        return []
    return [f"{', '.join(sorted(hit))} never failed over from {', '.join(sorted({before[port] for port in hit}))}"]


def _missing_leader_failover(record: RunRecord, names: Sequence[str]) -> list[str]:
    """Return a reason for each role that did not fail over: no new controller epoch, or no new leader term."""
    return [
        f"the {_role_label(name)} did not fail over, so the run is inconclusive"
        for name in names
        if not _has_new_leader(record, name)
    ]


def _has_new_leader(record: RunRecord, name: str) -> bool:
    """Return whether an epoch or term newer than any before the fault started after the fault."""
    terms = [(at_ns, number) for at_ns, number in _leadership_terms(record, name) if number]
    before = max((number for at_ns, number in terms if at_ns < record.fault_ns), default=0)
    return any(number > before for at_ns, number in terms if at_ns >= record.fault_ns) and before > 0


def _leadership_terms(record: RunRecord, name: str) -> list[tuple[int, int]]:
    if name == CONTROLLER:
        return [(one.at_ns, int(one.data["epoch"])) for one in record.timeline if one.kind == EPOCH_CHANGED]
    return [
        (one.at_ns, int(one.data.get("term") or 0))
        for one in record.timeline
        if one.kind == ROLE_CHANGED and one.data["database"] == name and one.data["role"] == "leader"
    ]


def _role_label(name: str) -> str:
    return "active controller" if name == CONTROLLER else f"{name} leader"
