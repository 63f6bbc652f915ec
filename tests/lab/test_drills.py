"""Gateway drills measured with real packets.

The lab has the minimum number of hosts for these drills. All hosts share this machine, and when both CPUs are busy the
hypervisor occasionally withholds one for 100 ms, which makes a run invalid.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.interfaces.command import Done
from tests.lab.cluster.site import DECLARED, DUAL_PUBLIC, Site
from tests.lab.cluster.test_drills import drill_objects
from tests.lab.conftest import unique_name
from tests.waiting import eventually_sync

from ovenbird_lab.drill.load.sessions import BREAKING
from ovenbird_lab.lab import faults
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import from_yaml

pytestmark = [pytest.mark.lab, pytest.mark.quiet]
FEW_HOSTS = """
gateways: {hold_down_s: 3}
outside: [{address: 172.16.0.254/24}, {address: "2001:db8::fe/64"}]
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: n1, roles: [compute]}
  - {name: n2, roles: [compute]}
"""
PUBLIC = DECLARED.partition("---")[0]

TRIES = 3
"""On a very busy machine a run can be invalid, so it is retried."""


@pytest.fixture(scope="module")
def few() -> Iterator[Site]:
    name = unique_name()
    try:
        site = Site(Lab.create(from_yaml(FEW_HOSTS, name=name)))
        wait_ready(site.lab, timeout_s=60, progress=lambda _line: None)
        site.apply(PUBLIC)
        yield site
    finally:
        remove(name)


@pytest.fixture
def breakable(few: Site) -> Iterator[Site]:
    yield few
    faults.heal(few.lab)
    few.lab.up()
    few.reset_hold_downs()
    eventually_sync(lambda: few.status()["verdict"] == "healthy", within_s=60)


SLOW = re.compile(r"an outage of \d+ ms, the limit is|both answered for \S+ for \d{1,4} ms")
"""Time limits that a run may exceed on a slow machine. Drills enforce these limits, not tests."""
BUSY = re.compile(r"this machine is too busy|of requests were answered before the fault")
"""Reasons that make a run invalid on a very busy machine. Such a run still has per-stream measurements."""


def run_drill(site: Site, name: str, reports: Path, *options: str) -> Done:
    """Run a drill, retrying while it is invalid. The only tolerated failure is an exceeded time limit."""
    for _attempt in range(TRIES):
        words = ("drill", "run", name, "-o", "json", "--retries", "0", "--reports", str(reports), *options)
        done = site.cli(*words, timeout_s=240)
        if done.json["outcome"] != "invalid":
            break
    found = done.json
    if found["outcome"] == "invalid" and all(map(BUSY.search, found["reasons"])):
        return done
    late = [reason for reason in found["reasons"] if SLOW.search(reason)]
    assert found["outcome"] in ("pass", "fail"), found["reasons"]
    assert late == found["reasons"]
    assert done.status == (1 if late else 0)
    return done


def worst_gap_ms(found: dict, figure: str = "outage_ms") -> float:
    """Return the largest gap of any stream. This uses per-stream values, which even an invalid run has."""
    print(found["outcome"], found["reasons"], found["noise_ms"])  # noqa: T201
    return max(one[figure] for name, one in found["streams"].items() if name not in BREAKING)


def nothing_forbidden_passed(found: dict) -> bool:
    """Return whether security groups dropped every packet of all denied streams."""
    summaries = [event["what"] for event in found["timeline"] if event["kind"] == "forbidden.tried"]
    return len(summaries) == 3 and all(re.search(r" let 0 of \d{3,} denied packets pass", what) for what in summaries)


def test_gateway_crash_reports_the_outage_seen_by_workloads(breakable: Site, tmp_path: Path) -> None:
    breakable.apply(DUAL_PUBLIC)
    try:
        found = run_drill(breakable, "gateway-crash", tmp_path, "--security-groups").json
    finally:
        breakable.apply(PUBLIC)
    assert found["name"] == "gateway-crash"
    assert found["detect_limit_ms"] >= 600, "3 x 200 ms, or longer while a host is under CPU pressure"
    assert 200 < worst_gap_ms(found) < 20_000
    assert 0 <= worst_gap_ms(found, "return_outage_ms") < 20_000
    for affected in ("snat", "snat-ipv6", "from-outside-ipv6"):
        assert found["streams"]["distributed"]["outage_ms"] < found["streams"][affected]["outage_ms"]
    kinds = [moment["kind"] for moment in found["timeline"]]
    assert {"fault.injected", "fault.verified", "gateway.claimed", "arp.answered"} <= set(kinds)
    assert nothing_forbidden_passed(found)
    assert (Path(found["report"]) / "index.html").stat().st_size > 10_000
    assert drill_objects(breakable) == []


def test_long_connections_survive_a_failover_on_every_documented_path(breakable: Site, tmp_path: Path) -> None:
    found = run_drill(breakable, "gateway-session", tmp_path).json
    paths = ("snat", "floating-ip", "floating-ip-in", "stateless", "stateless-in", "distributed", "plain", "plain-in")
    names = {f"{path}-{kind}" for path in paths for kind in ("tcp", "download")}
    assert set(found["streams"]) == names | BREAKING
    assert {name: one["breaks"] for name, one in found["streams"].items() if name not in BREAKING} == dict.fromkeys(
        names - BREAKING, 0
    )
    print({name: (one["outage_ms"], one["breaks"]) for name, one in found["streams"].items()})  # noqa: T201
    stalled = found["streams"]["snat-download"]
    # Inbound packets match no NAT state on the new gateway, and the workload sends nothing that would create it.
    assert max(stalled["outage_ms"], stalled["return_outage_ms"]) > worst_gap_ms(found)
    assert drill_objects(breakable) == []
    assert "10.213" not in breakable.outside.run(["ip", "route"]).stdout


def test_gateway_drain_leaves_nothing_drained(breakable: Site, tmp_path: Path) -> None:
    found = run_drill(breakable, "gateway-drain", tmp_path).json
    print({name: found[name] for name in ("outage_ms", "return_outage_ms", "noise_ms")})  # noqa: T201
    assert [event["what"] for event in found["timeline"] if event["kind"] == "fault.verified"]
    assert not [one for one in breakable.api.get("/v1/gateways")["gateways"] if one["drained"]]
