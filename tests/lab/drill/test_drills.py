"""Gateway drills measured with real packets.

The lab has the minimum number of hosts for these drills. All hosts share this machine, and when both CPUs are busy the
hypervisor occasionally withholds one for 100 ms, which makes a run invalid.
"""

import re
from pathlib import Path

import pytest
from tests.lab.cluster.site import DECLARED, DUAL_PUBLIC, OUTAGE_DETECTIONS, RunningCluster
from tests.lab.cluster.status.drills_support import drill_objects
from tests.lab.labs import GATEWAY_PAIR, await_healthy
from tests.lab.verdicts import require_pass

from ovenbird_lab.drill.load.sessions import BREAKING
from ovenbird_lab.drill.report.runs import open_record
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.quiet, pytest.mark.topology(GATEWAY_PAIR)]
PUBLIC = DECLARED.partition("---")[0]


@pytest.fixture
def breakable(lab: Lab) -> RunningCluster:
    """The lab, healthy. Drills heal their own faults."""
    site = RunningCluster(lab)
    site.apply(PUBLIC)
    await_healthy(lab)
    return site


def run_drill(site: RunningCluster, name: str, reports: Path, *options: str) -> dict:
    """Run a drill once, and return its result if it has passed."""
    words = ("drill", "run", name, "-o", "json", "--retries", "0", "--reports", str(reports), *options)
    done = site.cli(*words, timeout_s=240)
    found = done.json
    assert "outcome" in found, done
    print({key: found[key] for key in ("outage_ms", "return_outage_ms", "detect_limit_ms", "noise_ms")})  # noqa: T201
    require_pass(found["outcome"], found["reasons"], open_record(Path(found["report"])))
    assert done.status == 0, done.err
    return found


def nothing_forbidden_passed(found: dict) -> bool:
    """Return whether security groups dropped every packet of all denied streams."""
    summaries = [event["what"] for event in found["timeline"] if event["kind"] == "forbidden.tried"]
    return len(summaries) == 3 and all(re.search(r" let 0 of \d{3,} denied packets pass", what) for what in summaries)


@pytest.mark.ci
def test_gateway_crash_reports_the_outage_seen_by_workloads(breakable: RunningCluster, tmp_path: Path) -> None:
    breakable.apply(DUAL_PUBLIC)
    try:
        found = run_drill(breakable, "gateway-crash", tmp_path, "--security-groups")
    finally:
        breakable.apply(PUBLIC)
    assert found["name"] == "gateway-crash"
    assert found["detect_limit_ms"] >= 600, "3 x 200 ms, or longer while a host is under CPU pressure"
    assert 200 < found["path_outage_ms"] < OUTAGE_DETECTIONS * found["detect_limit_ms"]
    assert found["path_return_ms"] < found["detect_limit_ms"], "a failback is planned, and needs no detection"
    for affected in ("snat", "snat-ipv6", "from-outside-ipv6"):
        assert found["streams"]["distributed"]["outage_ms"] < found["streams"][affected]["outage_ms"]
    kinds = [moment["kind"] for moment in found["timeline"]]
    assert {"fault.injected", "fault.verified", "gateway.claimed", "arp.answered"} <= set(kinds)
    assert nothing_forbidden_passed(found)
    assert (Path(found["report"]) / "index.html").stat().st_size > 10_000
    assert drill_objects(breakable) == []


def test_long_connections_survive_a_failover_on_every_documented_path(
    breakable: RunningCluster, tmp_path: Path
) -> None:
    found = run_drill(breakable, "gateway-session", tmp_path)
    paths = ("snat", "floating-ip", "floating-ip-in", "stateless", "stateless-in", "distributed", "plain", "plain-in")
    names = {f"{path}-{kind}" for path in paths for kind in ("tcp", "download")}
    assert set(found["streams"]) == names | BREAKING
    assert {name: one["breaks"] for name, one in found["streams"].items() if name not in BREAKING} == dict.fromkeys(
        names - BREAKING, 0
    )
    print({name: (one["outage_ms"], one["breaks"]) for name, one in found["streams"].items()})  # noqa: T201
    stalled = found["streams"]["snat-download"]
    # Inbound packets match no NAT state on the new gateway, and the workload sends nothing that would create it.
    assert max(stalled["outage_ms"], stalled["return_outage_ms"]) > found["outage_ms"]
    assert drill_objects(breakable) == []
    assert "10.213" not in breakable.outside.run(["ip", "route"]).stdout


def test_gateway_drain_leaves_nothing_drained(breakable: RunningCluster, tmp_path: Path) -> None:
    found = run_drill(breakable, "gateway-drain", tmp_path)
    assert [event["what"] for event in found["timeline"] if event["kind"] == "fault.verified"]
    assert not [one for one in breakable.api.get("/v1/gateways")["gateways"] if one["drained"]]
