"""Loss of disks, files and central hosts, injected as drills and `ovenbird lab fault` do, all on one cluster."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.interfaces.command import PROGRAM, Done, ovenbird
from tests.lab.labs import CENTRALS_ONLY, await_healthy
from tests.waiting import eventually_sync

from ovenbird_lab.drill.run.fault import make_fault
from ovenbird_lab.lab.faults import heal
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import start_agent

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), pytest.mark.topology(CENTRALS_ONLY)]
NETWORK = "kind: Network\nname: net{number}\nspec: {{cidr: 10.{number}.0.0/24}}\n"
FILE = "/var/lib/ovenbird/ovenbird.db"


@pytest.fixture
def cluster(lab: Lab) -> Lab:
    """Three central nodes, healthy."""
    await_healthy(lab)
    return lab


def ask(lab: Lab, host: str, *words: str, given: str = "") -> Done:
    return ovenbird(*words, server=lab.node(host).path("/run/ovenbird/api.sock"), given=given)


def declare(lab: Lab, host: str, number: int) -> None:
    text = NETWORK.format(number=number)
    eventually_sync(lambda: ask(lab, host, "apply", "-f", "-", given=text).status == 0, within_s=30)


def declared(lab: Lab, host: str) -> set[str]:
    return {one["name"] for one in ask(lab, host, "get", "networks", "-o", "json").json["objects"]}


def is_healthy(lab: Lab) -> bool:
    seen = ask(lab, "c1", "status", "-o", "json").json
    assert seen.get("verdict") == "healthy", seen
    return {one["counted"] for one in seen["databases"].values()} == {3}


@pytest.mark.ci
def test_with_one_disk_replaced_another_host_may_fail(cluster: Lab) -> None:
    declare(cluster, "c1", 1)
    fault = make_fault(cluster, "disk-replaced", ["c2"])
    fault.inject()
    fault.verify_injected()
    fault.heal()
    eventually_sync(lambda: is_healthy(cluster), within_s=60)
    cluster.power_off("c3")
    declare(cluster, "c2", 2)
    assert declared(cluster, "c1") >= {"net1", "net2"}
    cluster.power_on("c3")
    eventually_sync(lambda: is_healthy(cluster), within_s=60)


def test_with_one_host_at_a_new_address_another_one_may_fail(cluster: Lab) -> None:
    node = cluster.node("c2")
    old = node.address
    fault = make_fault(cluster, "new-address", ["c2"])
    fault.inject()
    fault.verify_injected()
    listed = ask(cluster, "c1", "host", "list", "-o", "json").out
    assert (listed.count(f":{node.address}:"), listed.count(f":{old}:")) == (3, 0)
    cluster.power_off("c3")
    declare(cluster, "c2", 7)
    cluster.power_on("c3")
    eventually_sync(lambda: is_healthy(cluster), within_s=60)
    heal(cluster)
    eventually_sync(lambda: is_healthy(cluster), within_s=60)
    assert node.address == old
    assert "net7" in declared(cluster, "c2")


def test_command_waits_for_a_starting_agent_and_reports_a_stopped_one(cluster: Lab) -> None:
    declare(cluster, "c1", 6)
    node = cluster.node("c1")
    agent = node.daemon("agent")
    agent.signal(signal.SIGTERM)
    assert agent.wait_gone(timeout_s=10)
    without = node.run([*PROGRAM, "get", "networks"], timeout_s=30)
    start_agent(node)
    starting = node.run([*PROGRAM, "get", "networks"], timeout_s=30)
    assert "net6" in starting.stdout, starting.stderr
    assert "systemctl status ovenbird" in without.stderr


@pytest.mark.parametrize("command", ["apply", "remove"])
def test_leader_whose_agent_has_just_stopped_stays_central(cluster: Lab, command: str) -> None:
    """Nothing would transfer its leadership, and clients connect only to central hosts."""
    databases = ask(cluster, "c1", "status", "-o", "json").json["databases"]
    leader = cluster.node(databases["ovenbird"]["leader"])
    other = next(name for name in ("c1", "c2") if name != leader.name)
    demoted = f"{{kind: Host, name: {leader.name}, spec: {{address: {leader.address}, roles: [compute]}}}}"
    words = ("apply", "-f", "-") if command == "apply" else ("host", "remove", leader.name)
    leader.agent.signal(signal.SIGSTOP)
    try:
        done = ask(cluster, other, *words, "-o", "json", given=demoted)
    finally:
        leader.agent.signal(signal.SIGCONT)
    assert done.json.get("error", {}).get("code") == "no_agent", done
    eventually_sync(lambda: is_healthy(cluster), within_s=60)


@pytest.mark.destructive
@pytest.mark.parametrize("command", ["apply", "remove"])
def test_writes_continue_if_the_agent_of_a_former_leader_stops(cluster: Lab, command: str) -> None:
    leader = cluster.node(ask(cluster, "c1", "status", "-o", "json").json["databases"]["nb"]["leader"])
    other = next(name for name in ("c1", "c2") if name != leader.name)
    demoted = f"{{kind: Host, name: {leader.name}, spec: {{address: {leader.address}, roles: [compute]}}}}"
    words = ("apply", "-f", "-") if command == "apply" else ("host", "remove", leader.name)
    copy = leader.path(FILE)
    size = copy.stat().st_size

    def has_seen_the_change() -> bool:
        records = copy.read_bytes()[size:].splitlines()
        return any(f"Host/{leader.name}".encode() in each for each in records)

    with ThreadPoolExecutor() as pool:
        asking = pool.submit(ask, cluster, other, *words, given=demoted)
        eventually_sync(has_seen_the_change, within_s=30, every_s=0.005)
        leader.agent.signal(signal.SIGSTOP)
        try:
            declare(cluster, other, 8)
            staying = [node for node in cluster.nodes.values() if node.name != leader.name]
            # Like ovn-northd, ovn-nbctl writes only to the leader.
            write = ["ovn-nbctl", "--db=unix:/run/ovn/ovnnb_db.sock", "--timeout=2", "--may-exist", "ls-add", "later"]
            eventually_sync(lambda: any(node.run(write).ok for node in staying), within_s=10)
        finally:
            leader.agent.signal(signal.SIGCONT)
        assert asking.result().status == 0, asking.result()


def test_cluster_is_recovered_from_the_last_host(cluster: Lab) -> None:
    declare(cluster, "c3", 3)
    make_fault(cluster, "disk-replaced", ["c2", "c3"]).inject()
    recovery = make_fault(cluster, "recover", ["c1"])
    recovery.inject()
    recovery.verify_injected()
    declare(cluster, "c1", 4)
    heal(cluster)
    eventually_sync(lambda: is_healthy(cluster), within_s=90)
    assert declared(cluster, "c2") >= {"net3", "net4"}


def test_database_file_deleted_on_all_hosts_loses_no_data(cluster: Lab) -> None:
    hosts = ["c1", "c2", "c3"]
    declare(cluster, "c1", 5)
    make_fault(cluster, "db-damage", hosts, daemon="ovenbird", how="delete").inject()
    eventually_sync(lambda: all(cluster.node(host).path(FILE).exists() for host in hosts), within_s=20)
    make_fault(cluster, "power-off", hosts).inject()
    heal(cluster)
    eventually_sync(lambda: is_healthy(cluster), within_s=60)
    assert "net5" in declared(cluster, "c3")
