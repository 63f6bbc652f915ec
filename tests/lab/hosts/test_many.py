"""A cluster with enough simulated hosts for heartbeat locks. Its real compute host n1 uses one too."""

import json
import signal
import time
from collections.abc import Iterator

import pytest
from bench.hosts import SIMULATOR, agent_starts, prepare_simulator, simulating, wait_healthy
from tests.lab.hosts.join_support import ovenbird
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.model.cluster import Database
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S, LARGE_CLUSTER, is_reporting, is_silent
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.faults import Stop
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), pytest.mark.topology(Topology.sized(agents=False))]
CENTRALS = ("c1", "c2", "c3")


@pytest.fixture(scope="module")
def cluster(shared_lab: Lab) -> Iterator[tuple[Lab, int]]:
    """The lab, and how often its agents had started before the simulated hosts were added."""
    shared_lab.start_cluster(without={SIMULATOR})
    wait_healthy(LabApi(shared_lab))
    prepare_simulator(shared_lab)
    starts = agent_starts(shared_lab)
    with simulating(shared_lab, LARGE_CLUSTER + 6):
        yield shared_lab, starts


def written_s(lab: Lab) -> dict[str, int]:
    """Return when each host last wrote its row."""
    query = ["Ovenbird", {"op": "select", "table": "Node", "where": [], "columns": ["name", "heartbeat_s"]}]
    done = lab.node("c1").run(["ovsdb-client", "query", "unix:/run/ovenbird/db.sock", json.dumps(query)])
    assert done.ok, done.stderr  # the server may be restarting
    return {row["name"]: row["heartbeat_s"] for row in json.loads(done.stdout)[0]["rows"]}


def written_age_s(lab: Lab) -> float:
    """Return how much older a simulated host's row is than that of a host that writes heartbeats."""
    written = written_s(lab)
    return written["g1"] - written["s0"]


def ages_s(lab: Lab, central: str) -> dict[str, float | None]:
    seen = json.loads(ovenbird(lab.node(central), "status", "-o", "json").stdout)
    if "chassis" not in seen:
        pytest.fail(f"no status on {central}: {seen}")
    return {each["name"]: each["heartbeat_age_s"] for each in seen["chassis"]}


def stale_hosts(lab: Lab, central: str) -> list[str]:
    return [name for name, age_s in ages_s(lab, central).items() if not is_reporting(age_s)]


def test_adding_and_changing_compute_hosts_restarts_no_other_agent(cluster) -> None:
    lab, starts = cluster
    api = LabApi(lab)
    spec = api.get("/v1/objects/Host/s1")["spec"] | {"hostname": "renamed"}
    api.post(
        "/v1/apply", {"documents": [{"file": "t", "text": json.dumps({"kind": "Host", "name": "s1", "spec": spec})}]}
    )
    hostname = ["ovn-sbctl", "--no-leader-only", "get", "Chassis", "s1", "hostname"]
    eventually_sync(lambda: "renamed" in lab.node("c1").run(hostname).stdout, within_s=20, every_s=0.5)
    assert agent_starts(lab) == starts


def test_hosts_stay_up_without_writing_and_a_hung_agent_is_reported_everywhere(cluster) -> None:
    lab, _ = cluster
    hang = Stop(lab=lab, node="n1", daemon="agent")
    hang.inject()
    try:
        eventually_sync(lambda: written_age_s(lab) > 20, within_s=60, every_s=1)
        for central in CENTRALS:
            eventually_sync(lambda central=central: stale_hosts(lab, central) == ["n1"], within_s=30, every_s=1)
        text = ovenbird(lab.node("c1"), "status").stdout
        assert "23 chassis, 1 with problems" in text
        assert ("\nn1 " in text, "\ns0 " in text) == (True, False)
        assert "\ns0 " in ovenbird(lab.node("c1"), "status", "--wide").stdout
    finally:
        hang.heal()
    wait_healthy(LabApi(lab))


def test_no_host_is_reported_down_while_a_new_leader_admits_them_slowly(cluster) -> None:
    lab, _ = cluster
    eventually_sync(lambda: written_age_s(lab) > 10, within_s=60, every_s=1)
    leader = LabApi(lab).get("/v1/status")["databases"]["ovenbird"]["leader"]
    syn = f"ip saddr {lab.node(SIMULATOR).spec.address} tcp dport {Database.OVENBIRD.client_port} tcp flags syn"
    rule = f"type filter hook input priority -10; {syn} limit rate over 40/minute burst 1 packets drop;"
    for central in CENTRALS:
        lab.node(central).run(["nft", f"table ip slow {{ chain input {{ {rule} }}; }}"]).checked()
    killed_s, down = time.time(), set[str]()
    lab.node(leader).pids()["db"].signal(signal.SIGKILL)

    def all_have_returned() -> bool:
        down.update(name for name, age_s in ages_s(lab, leader).items() if is_silent(age_s))
        return all(at_s > killed_s for at_s in written_s(lab).values())

    eventually_sync(all_have_returned, within_s=150, every_s=1)
    assert max(written_s(lab).values()) - killed_s > HEARTBEAT_STALE_S + 5, "the hosts were not slowed down"
    assert down == set()
    eventually_sync(lambda: written_age_s(lab) > 20, within_s=60, every_s=1)
    assert [stale_hosts(lab, central) for central in CENTRALS] == [[], [], []]
