"""Unconfigured hosts form a cluster: `init` on the first, and `join` with a token on each of the others."""

import json
import re
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.lab.blocking import blocked_port
from tests.lab.hosts.join_support import (
    FAKETIME,
    OVENBIRD,
    asked,
    enter,
    is_healthy,
    members,
    ovenbird,
    own_authority_of,
    status,
    token,
)
from tests.lab.labs import Topology
from tests.waiting import complete_lines, eventually_sync

from ovenbird.agent.main import AGENT_STARTED
from ovenbird.client.client import Client
from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.pki.ca import CertificateAuthority, new_key, request
from ovenbird.pki.key_files import write_host
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, restart_agent, start_agent
from ovenbird_lab.lab.readiness import get_status

HOSTS = Topology.sized(central=3, gateways=1, computes=0, agents=False)
pytestmark = [pytest.mark.lab, pytest.mark.timeout(300), pytest.mark.topology(HOSTS)]

CONFIGURATION = "/var/lib/ovenbird/cluster.yaml"


@pytest.fixture
def bare(shared_lab: Lab) -> Lab:
    """Four hosts with only the packages installed, for a test that is marked `before("joined")` and `destructive`."""
    return shared_lab


@pytest.fixture(scope="module")
def joined(shared_lab: Lab) -> Lab:
    """Three central hosts, and the gateway g1."""
    create_cluster(shared_lab)
    enter(shared_lab.node("g1"), "join", token(shared_lab, "g1"), "--uplink", "ext=eth1")
    return shared_lab


@pytest.fixture
def cluster(joined: Lab) -> Lab:
    """That cluster, healthy."""
    eventually_sync(lambda: is_healthy(joined, 4), within_s=60, every_s=0.5)
    return joined


def create_cluster(lab: Lab) -> None:
    """Make c1, c2 and c3 a cluster."""
    for count, name in enumerate(("c1", "c2", "c3"), start=1):
        words = ("init", "--cluster", "blue", "--address", "10.99.0.1") if count == 1 else ("join", token(lab, name))
        enter(lab.node(name), *words)
        eventually_sync(lambda count=count: is_healthy(lab, count), within_s=60, every_s=0.5)


@pytest.mark.before("joined")
@pytest.mark.destructive
def test_three_hosts_become_one_encrypted_cluster(bare: Lab) -> None:
    first, second, third = (bare.node(name) for name in ("c1", "c2", "c3"))
    assert "'e-x t' is not a valid name" in str(why_not(bare.node("g1"), "init", "--uplink", "e-x t=eth1")["problems"])
    own = own_authority_of(first)
    result = enter(first, "init", "--cluster", "blue", "--address", "10.99.0.1", *own)
    assert (result["cluster"], result["roles"]) == ("blue", ["central", "compute"])
    eventually_sync(lambda: is_healthy(bare, 1), within_s=60, every_s=0.5)
    for count, node in enumerate((second, third), start=2):
        result = asked(node, "join", token(bare, node.name))
        early = get_status(first.path("/run/ovenbird/api.sock"))
        assert early is None or early["verdict"] != "healthy", "the new host's agent is not running yet"
        start_agent(node)
        assert result["roles"] == ["central", "compute"]
        eventually_sync(lambda: is_healthy(bare, count), within_s=60, every_s=0.5)  # noqa: B023
    members = asked(first, "host", "list")["databases"]
    assert {name: one["living"] for name, one in members.items()} == {"nb": 3, "sb": 3, "ovenbird": 3}
    hosts = asked(third, "get", "hosts")["objects"]
    assert [one["name"] for one in hosts] == ["c1", "c2", "c3"]
    assert {one["issuer"] for one in asked(third, "cert", "list")["certificates"]} == {"O=Network"}
    invitations = ["ovsdb-client", "dump", "unix:/run/ovenbird/db.sock", "Ovenbird", "Invitation", "host"]
    eventually_sync(lambda: not {"c2", "c3"} & set(first.run(invitations).checked().stdout.split()), within_s=10)


def why_not(node: Node, *words: str) -> dict:
    """Return the error of a command that must fail, and check that it left no files behind."""
    done = ovenbird(node, *words, "-o", "json")
    assert not done.ok, done.stdout
    assert node.run(["ls", "-A", "/etc/ovenbird", "/var/lib/ovenbird"]).stdout.split() == [
        "/etc/ovenbird:",
        "/var/lib/ovenbird:",
    ]
    return json.loads(done.stdout)["error"]


@pytest.mark.before("joined")
@pytest.mark.destructive
def test_a_token_is_for_one_host_and_one_use(bare: Lab) -> None:
    create_cluster(bare)
    gateway, superseded, good = bare.node("g1"), token(bare, "g1"), token(bare, "g1")
    assert why_not(gateway, "join", superseded)["code"] == "token_unknown"
    assert why_not(gateway, "join", good[:-9])["code"] == "bad_token"
    assert why_not(gateway, "join", token(bare, "g2"))["code"] == "another_host"
    assert "has no interface nic9 that could be the uplink of ext" in str(
        why_not(gateway, "join", good, "--uplink", "ext=nic9")["problems"]
    )

    assert "'e-x t' is not a valid name" in str(why_not(gateway, "join", good, "--uplink", "e-x t=eth1")["problems"])
    a_day_off = ["env", f"LD_PRELOAD={FAKETIME}", "FAKETIME=+1d", OVENBIRD, "join", good]
    assert re.search(r"clock is 8640\d s ahead", gateway.run(a_day_off, timeout_s=60).stderr)
    for after_s in ("0.6", "0.9", "1.2"):  # the same command resumes from wherever it was killed
        gateway.run(["timeout", "-s", "KILL", after_s, OVENBIRD, "join", good, "--uplink", "ext=eth1"])
    result = enter(gateway, "join", good, "--uplink", "ext=eth1")
    assert result["roles"] == ["compute", "gateway"]  # three hosts are central already
    eventually_sync(lambda: is_healthy(bare, 4), within_s=60, every_s=0.5)
    again = ovenbird(gateway, "join", good)
    assert again.ok
    assert "already" in again.stderr


def test_used_or_expired_token_is_rejected(cluster: Lab) -> None:
    """A reinstalled host has a different key and needs a new token."""
    first, gateway = cluster.node("c1"), cluster.node("g1")
    agent = gateway.pids()["agent"]
    agent.signal(signal.SIGTERM)
    agent.wait_gone(timeout_s=10)
    used = token(cluster, "g1")
    reinstall = "rm -r /etc/ovenbird/* /var/lib/ovenbird/cluster.yaml"
    gateway.run(["sh", "-c", reinstall]).checked(subject="reinstalled")
    enter(gateway, "join", used, "--uplink", "ext=eth1")
    agent = gateway.pids()["agent"]
    agent.signal(signal.SIGTERM)
    agent.wait_gone(timeout_s=10)
    gateway.run(["sh", "-c", reinstall]).checked(subject="reinstalled")
    assert refused(gateway, used) == "token_used"

    api = Client([first.path("/run/ovenbird/api.sock")])
    short = api.post("/v1/hosts/invite", {"host": "g1", "valid_s": 1})
    eventually_sync(lambda: time.time() > short["expires_s"] + 1, within_s=5)
    assert refused(gateway, short["token"]) == "token_expired"
    enter(gateway, "join", token(cluster, "g1"), "--uplink", "ext=eth1")
    eventually_sync(lambda: is_healthy(cluster, 4), within_s=60, every_s=0.5)


def refused(node: Node, word: str) -> str:
    return json.loads(ovenbird(node, "join", word, "-o", "json").stdout)["error"]["code"]


def test_host_settings_reach_all_hosts_with_one_apply(cluster: Lab) -> None:
    first = cluster.node("c1")
    spec = "{address: 10.99.0.4, roles: [gateway, compute], uplinks: {ext: eth1}, weight: 7}"
    declared = f"{{kind: Host, name: g1, spec: {spec}}}"
    first.run([OVENBIRD, "apply", "-f", "-"], stdin=declared).checked(subject="apply")
    files = [node.path("/var/lib/ovenbird/cluster.yaml") for node in cluster.nodes.values()]
    eventually_sync(lambda: all("weight: 7" in file.read_text() for file in files), within_s=30)
    assert {file.stat().st_mode & 0o777 for file in files} == {0o600}, "the file may contain BGP passwords"
    eventually_sync(lambda: is_healthy(cluster, 4), within_s=60, every_s=0.5)
    moved = first.run([OVENBIRD, "apply", "-f", "-", "-o", "json"], stdin=declared.replace("0.4", "0.44"))
    assert "the address of a host that is not central cannot be changed" in moved.stdout
    deleted = ovenbird(first, "delete", "host", "g1", "-o", "json")
    assert "ovenbird host remove g1" in deleted.stdout


def test_an_uplink_that_the_host_does_not_have_is_refused(cluster: Lab) -> None:
    first = cluster.node("c1")
    declared = ovenbird(first, "get", "host", "g1", "-o", "yaml").checked(subject="get").stdout
    done = first.run([OVENBIRD, "apply", "-f", "-"], stdin=declared.replace("eth1", "eht1"))
    assert (done.ok, "eht1" in done.stderr, "did you mean 'eth1'" in done.stderr) == (False, True, True), done.stderr
    assert ovenbird(first, "get", "host", "g1", "-o", "yaml").stdout == declared


def test_hosts_with_certificates_of_another_ca_are_not_reported_as_powered_off(cluster: Lab) -> None:
    """Simulate restoring a snapshot from before `cert rotate-ca` on a central and a non-central host."""
    former, names = CertificateAuthority.new("blue"), ("c2", "g1")
    for name in names:
        node, key = cluster.node(name), new_key()
        certificate = former.sign(request(key, name), name, node.address)
        write_host(node.path("/etc/ovenbird/tls"), key=key, certificate=certificate, trusted=former.certificate)
        cluster.power_off(name)

    def titles() -> set[str]:
        return {one["title"].partition(" (")[0] for one in status(cluster).get("matters", ())}

    eventually_sync(lambda: titles() >= {f"{name} is down or unreachable" for name in names}, within_s=30, every_s=0.5)
    for name in names:
        cluster.power_on(name)
        start_agent(cluster.node(name))
    rejected = {f"{name} is reachable, but its certificate is rejected" for name in names}

    def are_rejected() -> bool:
        assert titles() == rejected
        return True

    eventually_sync(are_rejected, within_s=30, every_s=0.5)
    listed = asked(cluster.node("c1"), "cert", "list")["certificates"]
    assert {one["host"] for one in listed if not one["current"]} == set(names)

    for name in names:  # follow the hints of `status` and `join`
        node, word = cluster.node(name), token(cluster, name)
        assert "--replace-ca" in ovenbird(node, "join", word).stderr
        ovenbird(node, "join", word, "--replace-ca").checked(subject="join")
    eventually_sync(lambda: is_healthy(cluster, 4), within_s=60, every_s=0.5)


def test_host_with_stale_database_addresses_fetches_the_configuration_from_central_hosts(cluster: Lab) -> None:
    gateway = cluster.node("g1")
    file = gateway.path("/var/lib/ovenbird/cluster.yaml")
    right = file.read_text()
    file.write_text(right.replace("tls:", "databases: active-backup\naddress: 10.99.0.77\ntls:", 1))
    restart_agent(gateway)
    eventually_sync(lambda: file.read_text() == right, within_s=60, every_s=0.5)


def database_client(command: str) -> str:
    """Return the start of a command that connects to SB with a saved copy of the host's keys."""
    keys = "--private-key=/run/old/host-key.pem --certificate=/run/old/host.pem --ca-cert=/run/old/ca.pem"
    return f"ovsdb-client --timeout=60 {keys} {command} ssl:10.99.0.1:6642 OVN_Southbound"


def test_non_central_host_is_removed_completely(cluster: Lab) -> None:
    first, gateway = cluster.node("c1"), cluster.node("g1")
    assert "would leave" in ovenbird(first, "host", "remove", "g1", "--dry-run").stdout
    gateway.run(["cp", "-rL", "/etc/ovenbird/tls", "/run/old"]).checked(subject="keys")
    pid = gateway.run(["sh", "-c", f"{database_client('monitor')} SB_Global > /run/seen 2>&1 & echo $!"]).stdout.strip()
    eventually_sync(lambda: gateway.path("/run/seen").read_text(), within_s=30)
    assert ovenbird(first, "host", "remove", "g1").checked(subject="remove").stdout == "g1 has left the cluster\n"
    eventually_sync(lambda: is_healthy(cluster, 3), within_s=30, every_s=0.5)
    eventually_sync(lambda: "agent" not in gateway.pids() and "ovn-controller" not in gateway.pids(), within_s=30)
    chassis = first.run(["ovn-sbctl", "--no-leader-only", "--bare", "--columns=name", "list", "Chassis"]).stdout.split()
    assert sorted(chassis) == ["c1", "c2", "c3"]
    assert [one["name"] for one in asked(first, "get", "hosts")["objects"]] == ["c1", "c2", "c3"]
    eventually_sync(lambda: not gateway.run(["kill", "-0", pid]).ok, within_s=30)
    assert not gateway.run(["sh", "-c", database_client("list-columns")]).ok, (
        "the address is blocked although the certificate is still valid"
    )
    with sending_from(gateway, "10.99.0.77"):
        assert not gateway.run(["sh", "-c", database_client("list-columns")]).ok, "and so is any other"
    enter(gateway, "join", token(cluster, "g1"), "--uplink", "ext=eth1")
    eventually_sync(lambda: is_healthy(cluster, 4), within_s=60, every_s=0.5)


@contextmanager
def sending_from(node: Node, address: str) -> Iterator[None]:
    """Give a host another address, from which it reaches the central hosts."""
    link = json.loads(node.run(["ip", "-json", "route", "get", "10.99.0.1"]).checked().stdout)[0]["dev"]
    steps = f"ip address add {address}/32 dev {link}; ip route add 10.99.0.0/29 dev {link} src {address}"
    node.run(["sh", "-ec", steps]).checked()
    try:
        yield
    finally:
        node.run(["ip", "address", "delete", f"{address}/32", "dev", link]).checked()


@pytest.mark.before("joined")
@pytest.mark.destructive
def test_set_up_commands_do_what_was_asked_or_change_nothing(bare: Lab) -> None:
    first, second, third, other = (bare.node(name) for name in ("c1", "c2", "c3", "g1"))

    def code_of(node: Node, *words: str) -> str:
        return json.loads(ovenbird(node, *words, "-o", "json").stdout)["error"]["code"]

    enter(first, "init", "--cluster", "blue", "--address", "10.99.0.1")
    eventually_sync(lambda: is_healthy(bare, 1), within_s=60, every_s=0.5)
    assert not asked(first, "init", "--cluster", "blue", "--address", "10.99.0.1")["changed"]
    for options in ("--uplink ext=eth1", "--cluster red", "--roles central", "--name c9", "--databases active-backup"):
        assert code_of(first, "init", *options.split()) == "other_settings"

    management = "ip link add mgmt up type veth; ip address add 192.0.2.12/24 dev mgmt; ip link set veth0 up"
    second.run(["sh", "-ec", f"{management}; ip route replace default via 192.0.2.1"]).checked()
    word = token(bare, "c2")
    assert why_not(second, "join", word, "--address", "192.0.2.12")["code"] == "other_address"
    assert enter(second, "join", word, "--roles", "compute")["address"] == "10.99.0.2"
    eventually_sync(lambda: is_healthy(bare, 2), within_s=60, every_s=0.5)
    assert code_of(second, "join", word, "--roles", "compute,central") == "other_settings"

    assert why_not(other, "join", token(bare, "c2"), "--name", "c2")["code"] == "name_taken"
    with sending_from(second, "10.99.0.77"):
        second.run(["rm", "/etc/ovenbird/tls/host.pem"]).checked()
        assert code_of(second, "join", token(bare, "c2")) == "other_address"

    asked(third, "init", "--cluster", "blue", "--address", "10.99.0.3")
    for options in ((), ("--replace-ca",)):
        assert code_of(third, "join", token(bare, "c3"), *options) == "another_cluster"


def on_all(*hosts: str) -> dict[str, list[str]]:
    return {name: list(hosts) for name in ("nb", "sb", "ovenbird")}


def declare_roles(lab: Lab, roles: str, weight: int = 1) -> None:
    declare_host(lab, "g1", f"{{address: 10.99.0.4, roles: [{roles}], uplinks: {{ext: eth1}}, weight: {weight}}}")


def declare_host(lab: Lab, name: str, spec: str) -> None:
    declared = f"{{kind: Host, name: {name}, spec: {spec}}}"
    # This is refused while a member is missing, which happens briefly after each change to the hosts.
    eventually_sync(
        lambda: lab.node("c1").run([OVENBIRD, "apply", "-f", "-"], stdin=declared).ok, within_s=20, every_s=1
    )


def test_other_agents_take_a_change_of_the_central_hosts_in_place(cluster: Lab) -> None:
    others = [cluster.node(name) for name in ("c1", "c2", "c3")]

    def starts() -> list[int]:
        return [node.logs()["agent"].read_text().count(AGENT_STARTED) for node in others]

    def northds_with_g1() -> list[bool]:
        pids = [node.pids().get("ovn-northd") for node in others]
        assert all(pids)
        return ["10.99.0.4:" in Path(f"/proc/{each.pid}/cmdline").read_text() for each in pids]

    before, epoch = starts(), asked(others[0], "status")["controller"]["epoch"]
    declare_roles(cluster, "central, gateway, compute")
    eventually_sync(lambda: members(cluster) == on_all("c1", "c2", "c3", "g1"), within_s=60, every_s=0.5)
    eventually_sync(lambda: northds_with_g1() == [True] * 3 and is_healthy(cluster, 4), within_s=60, every_s=0.5)
    assert asked(others[0], "status")["controller"]["epoch"] == epoch

    def g1_leads_nb() -> bool:
        status = ovenbird(others[0], "status", "-o", "json")  # exits with 4 until a killed member is back
        leader = json.loads(status.stdout)["databases"]["nb"]["leader"]
        if leader and leader != "g1":  # a leader chooses its successor, so only an election reaches every member
            cluster.node(leader).pids()["ovnnb_db"].signal(signal.SIGKILL)
        return leader == "g1"

    eventually_sync(g1_leads_nb, within_s=60, every_s=3)
    network = "{kind: Network, name: through-g1, spec: {cidr: 192.168.77.0/24}}"
    others[0].run([OVENBIRD, "apply", "-f", "-", "--wait"], stdin=network, timeout_s=60).checked(subject="c1")
    declare_roles(cluster, "gateway, compute")
    eventually_sync(lambda: members(cluster) == on_all("c1", "c2", "c3"), within_s=60, every_s=0.5)
    eventually_sync(lambda: northds_with_g1() == [False] * 3 and is_healthy(cluster, 4), within_s=60, every_s=0.5)
    assert starts() == before


def test_databases_grow_and_shrink_with_the_role_central(cluster: Lab) -> None:
    declare_roles(cluster, "central, gateway, compute", weight=2)  # a gateway's weight restarts the other agents
    eventually_sync(lambda: members(cluster) == on_all("c1", "c2", "c3", "g1"), within_s=60, every_s=0.5)
    log = cluster.node("c1").logs()["agent"]
    lines_before = len(complete_lines(log))
    declare_roles(cluster, "gateway, compute")
    eventually_sync(lambda: members(cluster) == on_all("c1", "c2", "c3"), within_s=60, every_s=0.5)
    restarted = next(line for line in complete_lines(log)[lines_before:] if "central_ports.closed" in line)
    assert "10.99.0.4" in json.loads(restarted)["to_all_but"], "a member was shut out while it still counted"
    gateway = cluster.node("g1")
    files = ["var/lib/ovn/ovnnb_db.db", "var/lib/ovn/ovnsb_db.db", "var/lib/ovenbird/ovenbird.db"]
    database_files = [gateway.path(f"/{file}") for file in files]
    eventually_sync(lambda: not any(file.exists() for file in database_files), within_s=30)
    assert all(list(file.parent.glob(f"{file.name}.removed-*")) for file in database_files), "nothing is deleted"
    eventually_sync(lambda: not {"ovn-northd", "ovnnb_db"} & gateway.pids().keys(), within_s=10)
    eventually_sync(lambda: is_healthy(cluster, 4), within_s=60, every_s=0.5)


@pytest.mark.destructive
def test_running_and_failed_central_hosts_can_be_removed(cluster: Lab) -> None:
    first, third = cluster.node("c1"), cluster.node("c3")
    # Retry, because an election in progress would be reported first.
    eventually_sync(lambda: "cannot remove itself" in ovenbird(first, "host", "remove", "c1").stderr, within_s=30)
    done = ovenbird(first, "host", "remove", "c3").checked(subject="remove").stdout
    assert "3 of 3 members are up, quorum is 2; after this step 2 of 2, quorum is 2" in done
    assert done.endswith("c3 has left the cluster\n")
    assert members(cluster) == on_all("c1", "c2")
    eventually_sync(lambda: not third.pids().keys() - {"ovs-vswitchd", "ovsdb-server"}, within_s=30)
    assert not third.path("/etc/ovenbird/tls/ca-key.pem").exists()
    enter(third, "join", token(cluster, "c3"))
    eventually_sync(lambda: members(cluster) == on_all("c1", "c2", "c3"), within_s=60, every_s=0.5)
    eventually_sync(lambda: is_healthy(cluster, 4), within_s=60, every_s=0.5)

    cluster.power_off("c3")
    eventually_sync(lambda: ovenbird(first, "host", "remove", "c3").ok, within_s=30)
    assert members(cluster) == on_all("c1", "c2")
    chassis = ["ovn-sbctl", "--no-leader-only", "--bare", "--columns=name", "list", "Chassis"]
    eventually_sync(lambda: sorted(first.run(chassis).stdout.split()) == ["c1", "c2", "g1"], within_s=60, every_s=0.5)
    eventually_sync(lambda: is_healthy(cluster, 3), within_s=60, every_s=0.5)


@pytest.mark.destructive
def test_host_that_reboots_while_it_gives_up_its_databases_reports_no_fault(cluster: Lab) -> None:
    """Its servers have recorded their removal, so they cannot start again."""
    first, third = cluster.node("c1"), cluster.node("c3")
    eventually_sync(lambda: ovenbird(first, "db", "move-leader", "c3").ok, within_s=30, every_s=0.5)
    third.agent.signal(signal.SIGSTOP)
    declare_host(cluster, "c3", "{address: 10.99.0.3, roles: [compute]}")
    eventually_sync(lambda: members(cluster) == on_all("c1", "c2"), within_s=60, every_s=0.5)
    cluster.power_off("c3")
    cluster.power_on("c3")
    third.path(CONFIGURATION).write_text(first.path(CONFIGURATION).read_text())  # as if its agent had seen the change
    start_agent(third)
    archives = third.path("/var/lib").glob
    eventually_sync(lambda: len(list(archives("ov*/*.db.removed-*"))) == 3, within_s=40, every_s=0.5)
    assert "daemon.start_failed" in third.logs()["agent"].read_text()
    eventually_sync(lambda: is_healthy(cluster, 4), within_s=20, every_s=1)


def await_left(node: Node) -> None:
    eventually_sync(lambda: not node.path(CONFIGURATION).exists(), within_s=40, every_s=0.5)
    assert not node.path("/etc/ovenbird/tls/ca-key.pem").exists()
    eventually_sync(lambda: not node.pids().keys() - {"ovs-vswitchd", "ovsdb-server"}, within_s=10)


def recover_first_host(lab: Lab) -> None:
    """Power off c2 and c3, and recover the databases without them."""
    for name in ("c2", "c3"):
        lab.power_off(name)

    def recovered() -> list[str]:
        done = ovenbird(lab.node("c1"), "db", "recover", "--without", "c2", "--without", "c3", "-o", "json")
        return json.loads(done.stdout).get("recovered", [])

    assert eventually_sync(recovered, within_s=60, every_s=0.5) == ["nb", "sb", "ovenbird"]
    assert members(lab) == on_all("c1")


def is_shut_out(lab: Lab, node: Node) -> bool:
    rules = lab.node("c1").run(["nft", "list", "table", "inet", "ovenbird_central"]).stdout
    return "tcp reset" in rules and not re.search(rf"\b{re.escape(node.address)}\b", rules)


@pytest.mark.destructive
def test_hosts_that_a_recovery_excluded_retire_their_members_however_late_they_boot(cluster: Lab) -> None:
    """While they are off, c2 is removed and c3 loses the role central. Each boots alone, without a quorum."""
    first, removed, demoted = (cluster.node(name) for name in ("c1", "c2", "c3"))
    recover_first_host(cluster)
    eventually_sync(lambda: ovenbird(first, "host", "remove", "c2").ok, within_s=60, every_s=0.5)
    declare_host(cluster, "c3", "{address: 10.99.0.3, roles: [compute]}")
    eventually_sync(lambda: is_shut_out(cluster, removed), within_s=30, every_s=0.5)

    def boot(node: Node) -> None:
        cluster.power_on(node.name)
        start_agent(node)
        archives = node.path("/var/lib").glob
        eventually_sync(lambda: len(list(archives("ov*/*.db.removed-*"))) == 3, within_s=40, every_s=0.5)

    boot(removed)
    await_left(removed)
    boot(demoted)
    eventually_sync(lambda: not {"ovn-northd", "ovnnb_db", "ovnsb_db", "db"} & demoted.pids().keys(), within_s=10)
    eventually_sync(lambda: is_healthy(cluster, 3), within_s=60, every_s=1)
    assert members(cluster) == on_all("c1")


@pytest.mark.destructive
def test_host_that_lost_the_role_central_before_it_had_joined_retires_its_member(cluster: Lab) -> None:
    """The cluster blocks its address, so the member would keep trying to join."""
    node, file = cluster.node("g1"), Layout().database_file(Database.OVENBIRD)
    cid = cluster.node("c1").run(["ovsdb-tool", "db-cid", str(file)]).checked().stdout.strip()
    remotes = ("ssl:10.99.0.4:6663", "ssl:10.99.0.1:6663")
    node.run(["ovsdb-tool", f"--cid={cid}", "join-cluster", str(file), "Ovenbird", *remotes]).checked()
    restart_agent(node)
    eventually_sync(lambda: list(node.path(str(file.parent)).glob("*.db.removed-*")), within_s=20, every_s=0.5)
    eventually_sync(lambda: "db" not in node.pids(), within_s=10)


@pytest.mark.destructive
def test_last_central_host_recovers_and_the_abandoned_hosts_leave_automatically(cluster: Lab) -> None:
    """c3 is removed while it is off. Later, c2 and c3 return together with a Raft majority between themselves."""
    first, lost = cluster.node("c1"), (cluster.node("c2"), cluster.node("c3"))
    cluster.power_off("c3")
    eventually_sync(lambda: ovenbird(first, "host", "remove", "c3").ok, within_s=30, every_s=0.5)
    eventually_sync(lambda: is_healthy(cluster, 3), within_s=60, every_s=0.5)
    cluster.power_on("c3")
    start_agent(lost[1])
    await_left(lost[1])
    assert json.loads(ovenbird(first, "host", "reset", "-o", "json").stdout)["error"]["code"] == "is_member"
    assert "/etc/ovenbird/tls" in asked(lost[1], "host", "reset")["files"]
    enter(lost[1], "join", token(cluster, "c3"))
    eventually_sync(lambda: members(cluster) == on_all("c1", "c2", "c3"), within_s=60, every_s=0.5)
    eventually_sync(lambda: is_healthy(cluster, 4), within_s=60, every_s=1)
    uuid = status(cluster)["cluster_uuid"]
    recover_first_host(cluster)
    for node in lost:
        eventually_sync(lambda: ovenbird(first, "host", "remove", node.name).ok, within_s=60, every_s=0.5)  # noqa: B023

    def rules() -> set[str]:
        return {one["rule"] for one in status(cluster).get("reasons", ())}

    eventually_sync(lambda: all(is_shut_out(cluster, node) for node in lost), within_s=30, every_s=0.5)
    with blocked_port(first, 6660, resets=True):
        for node in lost:
            cluster.power_on(node.name)
            start_agent(node)
        eventually_sync(lambda: "host.second_cluster" in rules(), within_s=40, every_s=1)
        assert all(node.path("/etc/ovenbird/tls/ca-key.pem").exists() for node in lost), "a refusal is not an answer"
    for node in lost:
        await_left(node)
    eventually_sync(lambda: is_healthy(cluster, 2), within_s=60, every_s=1)
    assert status(cluster)["cluster_uuid"] == uuid
    events = {(one["kind"], one["subject"]) for one in asked(first, "events", "--last", "200")["events"]}
    assert events >= {("host.returned", "c2"), ("host.returned", "c3")}
