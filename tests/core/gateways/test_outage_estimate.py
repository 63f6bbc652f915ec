"""The outage of a gateway change, as estimated from the reports of the gateways involved."""

from dataclasses import replace
from typing import Any

import pytest

from ovenbird.controller.gateways.estimates import VswitchdFailures
from ovenbird.controller.store.records import NodeRecord
from ovenbird.model.lenient_json import from_json
from ovenbird.model.reports.facts import ClaimReport, DaemonReport, HostFacts
from ovenbird.plan.gateways.requirements import IP_PROBES
from ovenbird.plan.status.impact.outage_estimate import (
    NO_ESTIMATE,
    Estimate,
    FailoverEvidence,
    estimate,
    merge_estimates,
    read_estimate,
)

AT_MS = 1_700_000_000_000
ANSWERED: dict[str, Any] = {"taken_ms": AT_MS - 20, "state": "answered", "answered_ms": 8}


def seen(
    cause: str,
    claim: dict[str, Any] | None = None,
    *,
    before: str = "g1",
    released_ms: int | None = None,
    bad: tuple[str, int] | None = None,
) -> Estimate:
    observed = FailoverEvidence(
        at_ms=AT_MS,
        before=before,
        cause=cause,
        claim=from_json(ClaimReport, claim),
        released_ms=released_ms,
        detect_ms=600,
        bad=bad,
    )
    return estimate(observed)


def test_bfd_failover_lasts_from_the_last_bfd_packet_to_the_upstream_reply() -> None:
    found = seen("failover", {**ANSWERED, "lost": {"g1": 30, "g3": 9000}})
    assert (found.detected_ms, found.outage_ms, found.outside_ms) == (600, 638, 8)
    assert "BFD to g1 went down 30 ms before" in found.evidence


def test_failover_without_a_failed_session_has_no_estimate() -> None:
    found = seen("failover", {**ANSWERED, "lost": {"g3": 30}})
    assert (found.detected_ms, found.outage_ms, found.outside_ms) == (None, None, 8)
    assert "not seen" in found.evidence


@pytest.mark.parametrize(
    ("what", "noticed_ms", "outage_ms"), [("uplink", 440, 448), ("next hop of public", 790, 798), ("bridge", 440, 448)]
)
def test_outage_from_a_failed_check_includes_the_time_before_it_was_reported(
    what: str, noticed_ms: int, outage_ms: int
) -> None:
    found = seen("unfit", ANSWERED, bad=(what, 240))
    assert (found.detected_ms, found.outage_ms) == (noticed_ms, outage_ms)


@pytest.mark.parametrize("cause", ["trial", "unfit"])
def test_move_after_ip_probes_have_failed_includes_their_silence(cause: str) -> None:
    assert seen(cause, ANSWERED, released_ms=AT_MS + 100, bad=(IP_PROBES, 240)).outage_ms == 3248


def test_move_for_loss_claims_no_outage_of_zero() -> None:
    found = seen("unfit", ANSWERED, released_ms=AT_MS + 100)
    assert found.outage_ms is None
    assert "g1 had been losing packets" in found.evidence


def test_hung_controller_causes_no_outage_apart_from_the_move() -> None:
    assert seen("unfit", ANSWERED, bad=("ovn-controller", 2100)).outage_ms == 8


@pytest.mark.parametrize("cause", ["move", "drain", "rebalance", "failback"])
def test_planned_move_outage_starts_when_the_old_gateway_releases(cause: str) -> None:
    assert seen(cause, ANSWERED, released_ms=AT_MS - 25).outage_ms == 13
    assert seen(cause, ANSWERED, released_ms=AT_MS + 100).outage_ms == 0
    assert seen(cause, ANSWERED, released_ms=AT_MS - 25).detected_ms is None


@pytest.mark.parametrize("cause", ["move", "drain", "rebalance", "failback"])
def test_wait_for_the_reply_is_no_outage_while_the_old_gateway_may_forward(cause: str) -> None:
    late = {**ANSWERED, "answered_ms": 3537}
    unreported = seen(cause, late)  # the old gateway still has the router, or has shut down after its drain
    assert (unreported.outage_ms, unreported.outside_ms) == (None, 3537)
    assert seen(cause, late, released_ms=AT_MS - 60_000).outage_ms is None
    assert merge_estimates(unreported, seen(cause, late, released_ms=late["taken_ms"] + 3500)).outage_ms == 37


def test_gateway_that_never_released_the_router_needs_no_new_confirmation() -> None:
    before = {**ANSWERED, "taken_ms": AT_MS - 40_000, "lost": {"g1": 30}}
    unhealthy = seen("unfit", before, bad=("uplink", 240))
    assert (unhealthy.detected_ms, unhealthy.outage_ms, unhealthy.outside) == (440, 440, "answered")
    assert seen("drain", before, released_ms=AT_MS - 25).outage_ms == 25
    assert seen("unfit", {**before, "taken_ms": AT_MS - 600_000}, bad=("uplink", 240)) == NO_ESTIMATE, (
        "the claim is too old"
    )
    assert seen("failover", before) == NO_ESTIMATE, "the earlier BFD failure is unrelated"


def test_preemption_has_an_estimate_only_if_the_old_gateway_reports_its_release() -> None:
    assert seen("preempted", ANSWERED).outage_ms is None
    assert seen("preempted", ANSWERED, released_ms=AT_MS - 320).outage_ms == 308


def test_outage_does_not_end_before_the_upstream_router_replies() -> None:
    lost = {"taken_ms": AT_MS, "lost": {"g1": 30}}
    for state in ("waiting", "silent"):
        found = seen("failover", {**lost, "state": state})
        assert (found.detected_ms, found.outage_ms, found.outside) == (600, None, state)
    unprobed = seen("failover", {**lost, "state": "unknown"})
    assert unprobed.outage_ms == 630
    assert "no upstream router was probed" in unprobed.evidence


def test_no_estimate_for_initial_placement_partition_or_an_unrelated_claim() -> None:
    assert seen("placed", ANSWERED, before="").outage_ms is None
    assert seen("partition", {**ANSWERED, "lost": {"g1": 30}}).outage_ms is None
    assert seen("failover") == NO_ESTIMATE
    assert seen("failover", {**ANSWERED, "taken_ms": AT_MS - 60_000}) == NO_ESTIMATE


def test_estimate_round_trips_through_json_and_invalid_rows_are_ignored() -> None:
    found = seen("failover", {**ANSWERED, "lost": {"g1": 30}})
    assert read_estimate(found.to_json()) == found
    assert read_estimate({}) == read_estimate({"outage_ms": "much"}) == NO_ESTIMATE


def test_only_new_connections_are_affected_if_the_kernel_kept_forwarding() -> None:
    observed = FailoverEvidence(
        at_ms=AT_MS,
        before="g1",
        cause="failover",
        claim=from_json(ClaimReport, {**ANSWERED, "lost": {"g1": 30}}),
        released_ms=None,
        detect_ms=600,
        kernel_kept_forwarding=True,
    )
    found = estimate(observed)
    assert (found.outage_ms, found.felt_by) == (638, "new connections")
    assert "kernel kept forwarding" in found.evidence
    assert read_estimate(found.to_json()) == found
    assert estimate(replace(observed, kernel_kept_forwarding=False)).felt_by == ""
    assert estimate(replace(observed, cause="drain")).felt_by == "", "this does not apply to a planned move"


def test_vswitchd_failure_counts_only_without_a_reboot_and_with_the_kernel_datapath() -> None:
    def reported(pid: int, *, boot_id: str = "b1", datapath: str = "system") -> dict[str, NodeRecord]:
        facts = HostFacts(datapath=datapath, daemons={"ovs-vswitchd": DaemonReport(pid=pid, alive=bool(pid))})
        return {"g1": NodeRecord(name="g1", boot_id=boot_id, facts=facts)}

    def lost(*reports: dict[str, NodeRecord]) -> bool:
        switches = VswitchdFailures()
        for number, nodes in enumerate(reports):
            switches.update(nodes, AT_MS + 1000 * number)
        return switches.failed_near("g1", AT_MS)

    assert lost(reported(7), reported(0), reported(8))
    assert not lost(reported(7), reported(7))
    assert not lost(reported(7), reported(8, boot_id="b2"))
    assert not lost(reported(7, datapath="netdev"), reported(8, datapath="netdev"))
    assert not lost(reported(7), *[reported(7)] * 60, reported(8)), "that was a minute later"
    assert not lost({"g1": NodeRecord(name="g1", facts=HostFacts(datapath="system"))})


def test_estimate_is_only_ever_extended() -> None:
    waiting, answered = Estimate(outside="waiting"), Estimate(outside="answered", outside_ms=8)
    complete = Estimate(detected_ms=600, outage_ms=638, outside="answered", outside_ms=8)
    assert merge_estimates(NO_ESTIMATE, waiting) == waiting
    assert merge_estimates(waiting, answered) == answered
    assert merge_estimates(answered, complete) == complete, "the release time was reported later"
    for later in (NO_ESTIMATE, waiting, Estimate(outside="silent", outside_ms=8), Estimate(outside="answered")):
        assert merge_estimates(answered, later) == answered
    assert merge_estimates(complete, answered) == complete, "a new controller does not know which check failed"
    assert merge_estimates(answered, Estimate(outage_ms=5, outside="answered", outside_ms=3)) == answered, (
        "another claim"
    )


def test_takeover_that_sb_recorded_only_after_a_database_failover_has_its_outage() -> None:
    assert seen("unpaired", {**ANSWERED, "taken_ms": AT_MS - 40_000, "lost": {"g1": 400}}).outage_ms == 1008


def test_router_that_resumed_on_the_same_gateway_has_the_gap_as_its_outage() -> None:
    assert seen("resumed", {**ANSWERED, "gap_ms": 12_000}).outage_ms == 12_008
