"""Whether a run proves anything: what a busy machine did to it, and whether the fault hit what it was meant for.

- The load must have been there, and packets quick, before anything was broken.
- The machine must not have stood still. A virtual machine is stopped by its own host now and then, for tens to hundreds
  of milliseconds: as a whole, or one of its processors. Probes run in several places, as processes that come before all
  others: when none of them *sent* anything, nothing ran. A single processor's loss is told by the kernel, as stolen
  time. Only of labs: on a live cluster a drill has one probe, and its host may be what is slow.
- That a fault took effect on its target is verified by its injector; that the target was the right one, and that
  somebody took over, only the cluster's own words show.
- What must hold must have been seen.

Pure, from the record alone.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from ovenbird_lab.drill.judge.expect import Effect, Expect
from ovenbird_lab.drill.judge.invariants import EAST_WEST, lost_in_queues, unproven
from ovenbird_lab.drill.record.integrity import inconsistencies
from ovenbird_lab.drill.record.largest_gaps import before_fault, decisive_gaps, write_gap
from ovenbird_lab.drill.record.outage import DATAGRAMS, NS_PER_MS, SESSIONS, Gap, Record, largest
from ovenbird_lab.drill.record.record import (
    ARP_ANSWERED,
    EPOCH_CHANGED,
    GATEWAY_CLAIMED,
    PROCESSOR_STOLEN,
    ROLE_CHANGED,
    RunRecord,
    Write,
)
from ovenbird_lab.drill.record.unobserved import is_unobserved, unobserved_ms

DELIVERY_FLOOR = 0.99
"""Share of requests that must be answered before the fault."""
IN_FLIGHT_MS = 150.0
"""Requests of the last moment before the fault may be lost to it: they, or their answers, were on their way."""
WRITE_FLOOR = 0.5
"""Share of the wanted writes that must be acknowledged before the fault."""
EFFECT_MS = 50.0
"""A fault that makes nothing wait this much longer than the machine's noise was not felt."""
WRITE_SPACINGS = 2
"""A gap between writes that is not longer than this many of their usual spacings was not felt, either."""
NOISE_MS = 250.0
"""A machine that delays packets this long with nothing broken is too busy for figures."""
MAX_STALL_MS = 25.0
"""On a quiet machine no probe sent for 5 to 9 ms, seldom for 16, and once for 67."""
STOLEN_MS = 30.0
"""The kernel counts in steps of 10 ms: it may have been 20. What is shorter is everyday, and part of the figures."""
DEFAULT_SAMPLE_INTERVAL_MS = 500.0
"""Between two looks, where a record of an earlier version does not tell: who looks gives way on a busy machine."""
STOLEN_SHARE = 0.5
"""A processor's absence for less than this part of a gap is not what the gap comes from: the rest is the network's."""
STREAM_SPACINGS = 3.0
"""As many of the streams' own intervals are allowed, where these are greater."""
CONTROLLER = "controller"
PACKETS = DATAGRAMS | SESSIONS
"""Kinds of stream that carry a workload's packets; reads of the API and commits in NB have figures of their own."""


def invalid_reasons(record: RunRecord, expect: Expect, outages: Mapping[str, Gap]) -> list[str]:
    """Return why a run proves nothing; `outages`: of the streams that count."""
    reasons = [
        f"{window.fault} on {', '.join(window.targets)}: the injector could not verify its effect"
        for window in record.meta.windows
        if not window.verified
    ]
    reasons += [*inconsistencies(record), *_machine_stall(record), *_insufficient_load(record)]
    reasons += _missing_impact(record, expect, outages)
    if not record.meta.baseline:  # of stock OVN nothing but packets is looked at
        reasons += _missing_gateway_failover(record) if expect.moves else []
        reasons += _missing_leader_failover(record, expect.failovers)
        reasons += [f"the record holds no evidence for {name}" for name in unproven(record, expect.invariants)]
    reasons += unobserved_nb_outage(record, expect.streams["nb"]) if "nb" in expect.streams else []
    if EAST_WEST in expect.invariants and (dropped := lost_in_queues(record)):
        reasons.append(f"{dropped}: this machine is too busy to tell what the fault cost")
    return [
        *reasons,
        *_cpu_steal(record, decisive_gaps(record, [one for one in packet_streams(record) if one.name in outages])),
    ]


def _insufficient_load(record: RunRecord) -> list[str]:
    """Return what was wrong with the load, or the machine, before anything was broken."""
    reasons = []
    if (waited_ms := noise_ms(record)) > NOISE_MS:
        reasons.append(f"packets waited up to {waited_ms:.0f} ms with nothing broken: this machine is too busy")
    for stream in record.streams:
        if stream.kind not in PACKETS:
            continue
        ratio = stream.delivered_ratio(record.meta.load_started_ns, record.fault_ns - int(IN_FLIGHT_MS * NS_PER_MS))
        if ratio < DELIVERY_FLOOR:
            floor = f"the floor is {DELIVERY_FLOOR:.0%}"
            reasons.append(f"{stream.name}: {ratio:.1%} of requests were answered before the fault, {floor}")
    early = _writes_before_fault(record)
    if record.writes and _acked(early) < WRITE_FLOOR * max(1, len(early)):
        reasons.append(f"{_acked(early)} of {len(early)} writes were acknowledged before the fault")
    return reasons


def _missing_impact(record: RunRecord, expect: Expect, outages: Mapping[str, Gap]) -> list[str]:
    """Return where a fault that should have been felt was not."""
    worst_ms, quiet_ms = max((gap.ms for gap in outages.values()), default=0.0), noise_ms(record)
    spared = {name for name, gap in outages.items() if gap.ms < quiet_ms + EFFECT_MS}
    if expect.unaffected is not None and (safe := sorted(spared - expect.unaffected)):
        return [f"the fault was not felt by {', '.join(safe)}"]
    # A router that was seen to leave who was hit is proof enough: it may have left too soon for any stream to feel it.
    seen = expect.moves and not record.meta.baseline
    if expect.effect is Effect.STREAMS and not seen and worst_ms < quiet_ms + EFFECT_MS:
        noise = f"{quiet_ms:.0f} ms with nothing broken"
        return [f"no stream waited longer than {worst_ms:.0f} ms, and {noise}: it was not felt"]
    least_ms = EFFECT_MS + WRITE_SPACINGS * _spacing_ms(_writes_before_fault(record))
    write_ms = gap.ms if (gap := write_gap(record)) is not None else 0.0
    if expect.effect is Effect.WRITES and write_ms < least_ms:
        return [f"no write waited longer than {write_ms:.0f} ms: the fault was not felt"]
    return []


def _writes_before_fault(record: RunRecord) -> list[Write]:
    return [write for write in record.writes if write.sent_ns < record.fault_ns]


def _spacing_ms(writes: Sequence[Write]) -> float:
    return (writes[-1].sent_ns - writes[0].sent_ns) / (len(writes) - 1) / NS_PER_MS if len(writes) > 1 else 0.0


def _acked(writes: Sequence[Write]) -> int:
    return sum(write.outcome == "acked" for write in writes)


def unobserved_nb_outage(record: RunRecord, limit_ms: float = 0.0) -> list[str]:
    """Return why it is not known for how long NB took no writes, if that may have been longer than a limit."""
    nb = next((stream for stream in record.streams if stream.kind == "nb"), None)
    gap = largest(nb, record.fault_ns, record.meta.ended_ns) if nb is not None else None
    if gap is None or gap.ms <= limit_ms or not is_unobserved(record, "nb", gap):
        return []
    hidden_s, gap_s = unobserved_ms(record, "nb", gap) / 1000, gap.ms / 1000
    return [f"how long NB took no writes is not known: nobody saw it for {hidden_s:.1f} of {gap_s:.1f} s"]


def noise_ms(record: RunRecord) -> float:
    """Return the largest gap between packets with nothing broken."""
    return max((gap.ms for stream in packet_streams(record) for gap in before_fault(stream, record)), default=0.0)


def packet_streams(record: RunRecord) -> list[Record]:
    """Return the streams that carry a workload's packets."""
    return [stream for stream in record.streams if stream.kind in PACKETS]


def _machine_stall(record: RunRecord) -> list[str]:
    """Return the longest moment in which no probe of a lab sent anything, if it was too long to be by chance."""
    streams = [stream for stream in record.streams if stream.kind in DATAGRAMS]
    begin_ns, end_ns = record.meta.load_started_ns, record.meta.ended_ns
    sent = sorted(at_ns for stream in streams for _, at_ns in stream.sent if begin_ns <= at_ns <= end_ns)
    if record.meta.live or len(sent) < 2:
        return []
    limit_ms = max(MAX_STALL_MS, STREAM_SPACINGS * min(stream.interval_ms for stream in streams))
    times = Record(name="sent", interval_ms=0, sent=(), received=list(enumerate(sent)))
    still = largest(times, sent[0], sent[-1])
    if still.ms <= limit_ms:
        return []
    when = _relative_time(record, still.start_ns)
    return [f"no probe in any place sent anything for {still.ms:.0f} ms, {when}: the machine stood still"]


def _cpu_steal(record: RunRecord, decisive: Iterable[Gap]) -> list[str]:
    """Return the first of the gaps that give a run its figures in which a processor was taken away for long."""
    taken = [event for event in record.timeline if event.kind == PROCESSOR_STOLEN and event.data["ms"] >= STOLEN_MS]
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
    """Return why the run shows no router that was moved away from who was hit."""
    claims = sorted((one for one in record.timeline if one.kind == GATEWAY_CLAIMED), key=lambda one: one.at_ns)
    before = {one.subject: str(one.data["chassis"]) for one in claims if one.at_ns < record.fault_ns}
    targets = {node for window in record.meta.windows for node in window.targets}
    hit = {port for port, chassis in before.items() if chassis in targets}
    if not hit:
        carriers = ", ".join(sorted(set(before.values()))) or "nobody that was seen"
        return [f"{', '.join(sorted(targets))} was hit while {carriers} carried the router"]
    later = [one for one in claims if one.at_ns >= record.fault_ns and one.subject in hit]
    if any(one.data["chassis"] not in ("", before[one.subject]) for one in later):
        return []
    # SB may have been off, and so deaf to claims: then the outside saw who answered.
    answers = [one for one in record.timeline if one.kind == ARP_ANSWERED and one.at_ns >= record.fault_ns]
    if any(one.data["node"] not in targets for one in answers):
        return []
    return [f"{', '.join(sorted(hit))} never left {', '.join(sorted({before[port] for port in hit}))}"]


def _missing_leader_failover(record: RunRecord, names: Sequence[str]) -> list[str]:
    """Return who was not succeeded after the fault: the controller in a later epoch, a leader in a later term."""
    return [
        f"the {_role_label(name)} was not succeeded by another: the fault proves nothing"
        for name in names
        if not _has_new_leader(record, name)
    ]


def _has_new_leader(record: RunRecord, name: str) -> bool:
    """Whether a later epoch or term began after the fault than any that was seen before it."""
    reigns = [(at_ns, number) for at_ns, number in _leadership_terms(record, name) if number]
    before = max((number for at_ns, number in reigns if at_ns < record.fault_ns), default=0)
    return any(number > before for at_ns, number in reigns if at_ns >= record.fault_ns) and before > 0


def _leadership_terms(record: RunRecord, name: str) -> list[tuple[int, int]]:
    if name == CONTROLLER:
        return [(one.at_ns, int(one.data["epoch"])) for one in record.timeline if one.kind == EPOCH_CHANGED]
    return [
        (one.at_ns, int(one.data.get("term") or 0))
        for one in record.timeline
        if one.kind == ROLE_CHANGED and one.data["database"] == name and one.data["role"] == "leader"
    ]


def _role_label(name: str) -> str:
    return "acting controller" if name == CONTROLLER else f"{name} leader"
