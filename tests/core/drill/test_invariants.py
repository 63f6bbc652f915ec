"""Each invariant is violated by a bad record and final_with for a closely similar good one."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest
from tests.core.drill.invariants_support import CLEAN, END_MS, MS, NODES, event, final_with, run, write

from ovenbird_lab.drill.catalogue.all import BY_NAME
from ovenbird_lab.drill.judge.invariants import ALWAYS, HEALTHY_MEANS_TRAFFIC, INVARIANTS, RULES, check, unproven
from ovenbird_lab.drill.record.outage import Record
from ovenbird_lab.drill.record.record import (
    ARP_ANSWERED,
    EPOCH_CHANGED,
    LOG_LINE,
    ROLE_CHANGED,
    ROUTERS_COUNTED,
    STATUS_SAMPLED,
    Event,
    Final,
    RunRecord,
)
from ovenbird_lab.drill.record.streams import split_forbidden


def leads(at_ms: int, node: str, term: int, *, role: str = "leader", database: str = "nb", cid: str = "x") -> Event:
    data = {"database": database, "node": node, "role": role, "term": term, "sid": f"s-{node}", "cid": cid}
    return event(at_ms, ROLE_CHANGED, f"{database}@{node}", **data)


def epoch(at_ms: int, number: int, holder: str) -> Event:
    return event(at_ms, EPOCH_CHANGED, epoch=number, holder=holder, revision=1, member="c1")


def frozen_leader(*written_ms: int, cid: str = "") -> RunRecord:
    """Return a run in which c1 freezes, c2 takes over, and c1 then shows writes of the old epoch."""
    roles = leads(0, "c1", 3, cid=cid), leads(1500, "c1", 0, role="unknown", cid="")
    late = (event(at_ms, EPOCH_CHANGED, epoch=3, holder="c1", revision=at_ms, member="nb@c1") for at_ms in written_ms)
    return run(*roles, epoch(1000, 3, "c1"), epoch(2000, 4, "c2"), *late)


def arp(at_ms: int, node: str, *, before: str = "", last_ms: int = 0) -> Event:
    previous = {"node": before, "mac": "m", "port": f"x-{before}", "last_ns": last_ms * MS} if before else None
    return event(at_ms, ARP_ANSWERED, "172.16.0.1", node=node, mac="m", port=f"x-{node}", previous=previous)


def log(at_ms: int, text: str) -> Event:
    return event(at_ms, LOG_LINE, "g1/ovs-vswitchd", level="ERR", text=text)


def counted(at_ms: int, **carries: int) -> Event:
    return event(at_ms, ROUTERS_COUNTED, "routers", carries=carries)


def forbidden(*passed_ms: int) -> Event:
    """Return the summary event of a denied stream whose packets got through at these times."""
    stream = Record(
        name="forbidden",
        interval_ms=5,
        sent=[(seq, seq * 5 * MS) for seq in range(END_MS // 5)],
        received=[(ms // 5, ms * MS) for ms in passed_ms],
    )
    others, (found,) = split_forbidden(
        [Record(name="snat", interval_ms=5, sent=(), received=()), stream], {"forbidden"}, END_MS
    )
    assert [each.name for each in others] == ["snat"]
    return found


def violations(record: RunRecord, name: str) -> list[str]:
    found = check(record, [name])
    assert all(violation.invariant == name for violation in found)
    return [violation.what for violation in found]


def member(node: str, **changes: Any) -> dict[str, Any]:
    return {"members": {"nb": {**dict.fromkeys(NODES, CLEAN), node: {**CLEAN, **changes}}}}


def stream(name: str, *, lost: Sequence[int] = (), breaks: Sequence[tuple[int, str]] = ()) -> Record:
    sent = [(seq, seq * 5 * MS) for seq in range(END_MS // 5)]
    received = [(seq, at + MS) for seq, at in sent if seq not in lost]
    return Record(name=name, interval_ms=5, sent=sent, received=received, breaks=breaks)


def dead_for_40_s(verdict: str) -> RunRecord:
    dead = Record(name="snat", interval_ms=5, sent=(), received=[(1, 5000 * MS), (2, 45_000 * MS)])
    return run(event(40_000, STATUS_SAMPLED, verdict=verdict, answered_ns=40_100 * MS), streams=[dead])


BAD = {
    "a dead stream while HEALTHY": (HEALTHY_MEANS_TRAFFIC, dead_for_40_s("healthy")),
    "two leaders in one term": ("one-leader-per-term", run(leads(1000, "c1", 4), leads(1100, "c2", 4))),
    "a member with different content": ("members-equal", run(final=final_with(**member("c2", digest="other")))),
    "a member with an incomplete member list": (
        "members-equal",
        run(final=final_with(**member("c2", servers=["a", "b"]))),
    ),
    "a member of another cluster": ("members-equal", run(final=final_with(**member("c2", cid="y")))),
    "a member that cannot be queried": ("members-equal", run(final=final_with(**member("c2", error="refused")))),
    "a write from before the backup is lost": (
        "no-lost-backup",
        run(writes=[write(1), write(60)], final=final_with(60)),
    ),
    "an acknowledged write is lost": ("no-lost-write", run(writes=[write(1), write(2)], final=final_with(1))),
    "a write is declared but not in NB": (
        "no-lost-write",
        run(writes=[write(1)], final=final_with(1, nb_objects={})),
    ),
    "a write's value was overwritten": (
        "no-lost-write",
        run(writes=[write(1)], final=final_with(1, objects={"drill-w-1": 7})),
    ),
    "a write is declared twice": (
        "no-doubled-write",
        run(writes=[write(1)], final=final_with(1, objects={"drill-w-1": 1, "drill-w-2": 1})),
    ),
    "a write is in NB twice": (
        "no-doubled-write",
        run(writes=[write(1)], final=final_with(1, nb_objects={"drill-w-1": (1, 1)})),
    ),
    "a write that was never sent": ("no-invented-write", run(writes=[write(1)], final=final_with(1, 2))),
    "a refused write": ("no-invented-write", run(writes=[write(1, "refused")], final=final_with(1))),
    "the epoch decreases": ("one-controller", run(epoch(1000, 3, "c1"), epoch(2000, 4, "c2"), epoch(2100, 3, "c1"))),
    "two holders of one epoch": ("one-controller", run(epoch(1000, 3, "c1"), epoch(2000, 3, "c2"))),
    "a server accepts another write after a freeze": ("one-controller", frozen_leader(9000, 9100)),
    "a Raft member commits a write of the old epoch": ("one-controller", frozen_leader(9000, cid="x")),
    "two gateways answer alternately": (
        "one-gateway-answers",
        run(
            *[
                arp(5000 + n * 100, "g1" if n % 2 else "g2", before="g2" if n % 2 else "g1", last_ms=4900 + n * 100)
                for n in range(45)
            ]
        ),
    ),
    "a standby answers at the end": ("active-gateway-answers", run(final=final_with(answers={"172.16.0.1": "g2"}))),
    "packets between workloads are lost": ("east-west-lossless", run(streams=[stream("east-west", lost=[1500, 1501])])),
    "a connection between workloads breaks": (
        "east-west-lossless",
        run(streams=[stream("east-west-tcp", breaks=[(6000 * MS, "reset")])]),
    ),
    "a denied packet gets through": ("rules-in-force", run(forbidden(6000))),
    "a chassis lags": ("realised", run(final=final_with(realised="lagging"))),
    "the audit finds a change": ("plan-empty", run(final=final_with(plan_changes=1))),
    "an unexpected error is logged": (
        "no-unannounced-error",
        run(log(6000, "assertion failed"), announced=["netdev"]),
    ),
    "a gateway has no routers": ("gateways-level", run(counted(6000, g1=2, g2=0))),
    "a port is left behind": ("nothing-left", run(final=final_with(residue=["Port/drill-snat"]))),
}

GOOD = {
    "a dead stream while DEGRADED": (HEALTHY_MEANS_TRAFFIC, dead_for_40_s("degraded")),
    "successive leaders, one observed twice": (
        "one-leader-per-term",
        run(leads(1000, "c1", 4), leads(1500, "c1", 4), leads(1600, "c2", 5), leads(1700, "c1", 5, role="follower")),
    ),
    "the same term in another database": (
        "one-leader-per-term",
        run(leads(1000, "c1", 4), leads(1000, "c2", 4, database="sb")),
    ),
    "the same term in a recovered cluster": (
        "one-leader-per-term",
        run(leads(1000, "c1", 4), leads(1100, "c2", 4, cid="y")),
    ),
    "a leader with an unknown term": ("one-leader-per-term", run(leads(1000, "c1", 0), leads(1100, "c2", 0))),
    "the member list in a different order": (
        "members-equal",
        run(final=final_with(**member("c2", servers=["c", "a", "b"]))),
    ),
    "a write from after the backup is lost": ("no-lost-backup", run(writes=[write(1), write(60)], final=final_with(1))),
    "a write with unknown outcome is absent": ("no-lost-write", run(writes=[write(1, "unknown")])),
    "a write with unknown outcome is present": (
        "no-invented-write",
        run(writes=[write(1, "unknown")], final=final_with(1)),
    ),
    "two distinct writes": ("no-doubled-write", run(writes=[write(1), write(2)], final=final_with(1, 2))),
    "a server shows the write that it had received before a freeze": ("one-controller", frozen_leader(9000)),
    "a new epoch observed twice": (
        "one-controller",
        run(epoch(1000, 3, "c1"), epoch(2000, 4, "c2"), epoch(2100, 4, "c2")),
    ),
    "a failover and a failback": (
        "one-gateway-answers",
        run(
            arp(1000, "g1"),
            arp(5600, "g2", before="g1", last_ms=5000),
            arp(7900, "g1", before="g2", last_ms=7890),
        ),
    ),
    "both gateways answer briefly": (
        "one-gateway-answers",
        run(
            arp(1000, "g1"),
            arp(5100, "g2", before="g1", last_ms=5000),
            arp(5200, "g1", before="g2", last_ms=5100),
            arp(5300, "g2", before="g1", last_ms=5200),
        ),
    ),
    "the active gateway answers": ("active-gateway-answers", run()),
    "north-south packets are lost": ("east-west-lossless", run(streams=[stream("snat", lost=[1500])])),
    "a single packet is lost": ("east-west-lossless", run(streams=[stream("east-west", lost=[1500])])),
    "the last packets are in flight": ("east-west-lossless", run(streams=[stream("east-west", lost=[3999])])),
    "all denied packets are dropped": ("rules-in-force", run(forbidden())),
    "realised": ("realised", run()),
    "the audit finds nothing": ("plan-empty", run()),
    "an expected error is logged": (
        "no-unannounced-error",
        run(log(6000, "netdev: x-g1 is gone"), announced=["netdev: .*gone"]),
    ),
    "an odd number of routers": ("gateways-level", run(counted(6000, g1=2, g2=1))),
    "nothing left": ("nothing-left", run()),
}


@pytest.mark.parametrize("case", BAD)
def test_violation_is_detected(case: str) -> None:
    name, record = BAD[case]
    assert violations(record, name), case


@pytest.mark.parametrize("case", GOOD)
def test_similar_good_record_has_no_violation(case: str) -> None:
    name, record = GOOD[case]
    assert violations(record, name) == [], case


def test_every_invariant_has_a_bad_and_a_good_case() -> None:
    assert {name for name, _ in BAD.values()} == {name for name, _ in GOOD.values()} == set(INVARIANTS)


def test_each_bad_record_violates_only_its_own_invariant() -> None:
    assert check(run(writes=[write(1)], final=final_with(1)), list(INVARIANTS)) == ()
    for case, (name, record) in BAD.items():
        others = [other for other in INVARIANTS if other != name and not other.startswith("no-")]
        assert check(record, others) == (), case


def test_violations_are_ordered_by_time() -> None:
    found = check(run(epoch(3000, 4, "c2"), epoch(3100, 3, "c1"), leads(1000, "c1", 4), leads(1100, "c2", 4)))
    assert [violation.at_ns // MS for violation in found] == [1100, 3100]


def test_missing_evidence_is_reported_as_unproven() -> None:
    nothing = replace(run(), final=Final())
    assert set(unproven(nothing)) == set(ALWAYS) - {HEALTHY_MEANS_TRAFFIC, "no-unannounced-error", "nothing-left"}
    assert check(nothing) == ()
    whole = run(leads(1, "c1", 1), epoch(1, 1, "c1"), arp(1, "g1"), writes=[write(1)], final=final_with(1))
    assert unproven(whole) == ()


def test_security_groups_are_checked_only_if_denied_traffic_was_sent() -> None:
    drill = BY_NAME["gateway-crash"]
    assert set(drill.for_record(run(forbidden())).expect.invariants) - set(
        drill.for_record(run()).expect.invariants
    ) == {RULES}
