"""Certificates of a running cluster: renewal without restarts, recovery from expiry, RBAC, and CA rotation."""

import json
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from threading import Event

import pytest
from tests.api_contract import Contract
from tests.lab.access.certificates_support import KEYS, apply, change, pinging, written
from tests.lab.hosts.join_support import (
    FAKETIME,
    OVENBIRD,
    asked,
    enter,
    is_healthy,
    members,
    ovenbird,
    own_authority_of,
    token,
)
from tests.lab.labs import Topology
from tests.lab.operations import ended, kill_agent, killed, newest, refusal
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database
from ovenbird.pki.ca import CertificateAuthority, new_key, read_certificate, request
from ovenbird.pki.key_files import read_ca, read_cas, write_host
from ovenbird.pki.tokens import read_token
from ovenbird.plan.status.certificates import DAY_S
from ovenbird.process.daemons.schemas import SCHEMAS
from ovenbird_lab.lab.database import ovenbird_rows
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, start_agent
from ovenbird_lab.lab.process import Process

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(300),
    pytest.mark.topology(Topology.sized(central=1, gateways=0, computes=1, agents=False)),
]

AUTHORITY = f"{KEYS}/ca-key.pem"
ADDRESS = {"c1": "10.99.0.1", "n1": "10.99.0.2"}


@pytest.fixture(scope="module")
def pair(shared_lab: Lab) -> Lab:
    """A central host and a compute host, set up with `init` and `join`."""
    lab = shared_lab
    enter(lab.node("c1"), "init", "--cluster", "blue", "--address", ADDRESS["c1"])
    eventually_sync(lambda: is_healthy(lab, 1), within_s=60, every_s=0.5)
    enter(lab.node("n1"), "join", token(lab, "n1"), "--roles", "compute")
    eventually_sync(lambda: is_healthy(lab, 2), within_s=60, every_s=0.5)
    return lab


def authority(lab: Lab) -> CertificateAuthority:
    found = read_ca(lab.node("c1").path(KEYS))
    assert found is not None
    return found


def certify(lab: Lab, node: Node, life_s: float) -> str:
    """Give a host a certificate with this lifetime, and return its serial number."""
    key, signing = new_key(), authority(lab)
    life = timedelta(seconds=life_s)
    certificate = signing.sign(request(key, node.name), node.name, ADDRESS[node.name], life=life)
    write_host(node.path(KEYS), key=key, certificate=certificate, trusted=signing.certificate)
    return read_certificate(certificate).serial


def present(node: Node) -> tuple[str, float]:
    """Return the serial number and the remaining days of a host's certificate."""
    found = read_certificate(node.path(f"{KEYS}/host.pem").read_text())
    return found.serial, ((found.ends_s or 0) - time.time()) / DAY_S


def is_connected(node: Node) -> bool:
    pid = Path(node.path("/run/ovn/ovn-controller.pid")).read_text().strip()
    words = ["ovn-appctl", "-T", "3", "-t", f"/run/ovn/ovn-controller.{pid}.ctl", "connection-status"]
    return node.run(words).stdout.strip() == "connected"


def daemons(lab: Lab) -> dict[str, Process]:
    return {f"{node.name} {name}": one for node in lab.nodes.values() for name, one in node.pids().items()}


def cut_all_connections(lab: Lab) -> None:
    """Kill the database servers, which the agent restarts, so that every client must reconnect."""
    servers = [one for name, one in lab.node("c1").pids().items() if name in ("ovnnb_db", "ovnsb_db", "db")]
    assert len(servers) == 3
    for server in servers:
        server.signal(9)
        server.wait_gone(timeout_s=10)


@contextmanager
def busy(lab: Lab, prefix: str) -> Iterator[None]:
    """Run pings and apply changes continuously, and check on exit that none was lost."""
    written, over = list[str](), Event()

    def write() -> None:
        while not over.wait(0.05):
            name = f"{prefix}{len(written)}"
            apply(lab, f"{{kind: Network, name: {name}, spec: {{cidr: 10.{len(written)}.0.0/24}}}}")
            written.append(name)

    with pinging(lab), ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            yield
            eventually_sync(
                lambda: len(written) >= 20 or writing.done(), within_s=20
            )  # some writes must follow the operation
        finally:
            over.set()
        writing.result()
    api = Client([lab.node("c1").path("/run/ovenbird/api.sock")])
    there = {one["name"] for one in api.get("/v1/objects", query={"kind": "Network"})["objects"]}
    assert len(written) >= 20
    assert there >= set(written)


def reported(node: Node) -> set[str]:
    """Return the hosts that have a report in the Ovenbird database."""
    return {row["name"] for row in ovenbird_rows(node, "Node", "name")}


@pytest.mark.ci
def test_a_host_writes_only_its_own_rows(pair: Lab) -> None:
    first, compute = pair.node("c1"), pair.node("n1")
    for port, database, table, column in (
        (6642, "OVN_Southbound", "Chassis_Private", "nb_cfg"),
        (6661, "Ovenbird", "Node", "heartbeat_s"),
    ):
        assert written(compute, ADDRESS["c1"], port, database, change(table, "name", "n1", {column: 1})) == ""
        refused = written(compute, ADDRESS["c1"], port, database, change(table, "name", "c1", {column: 1}))
        assert 'RBAC rules for client "n1"' in refused
        declares = {"op": "insert", "table": {6642: "DNS", 6661: "Object"}[port], "row": {}}
        assert "prohibit row insertion" in written(compute, ADDRESS["c1"], port, database, declares)
        assert "prohibit" in written(
            compute, ADDRESS["c1"], port, "Listening", {"op": "delete", "table": "Server", "where": []}
        )
    for operation in ({"op": "insert", "row": {}}, {"op": "delete", "where": []}):
        assert "prohibit" in written(compute, ADDRESS["c1"], 6661, "Ovenbird", {**operation, "table": "History"})
    for table in ("Record", "Request"):
        assert "prohibit" in written(
            compute, ADDRESS["c1"], 6661, "Ovenbird", {"op": "insert", "table": table, "row": {}}
        )
    assert written(compute, ADDRESS["c1"], 6661, "Ovenbird", change("Node", "name", "n1", {"name": "n2"})) == "", (
        "it is its own row"
    )
    eventually_sync(lambda: reported(first) == {"c1", "n1"}, within_s=15)
    everything = {"op": "comment", "comment": "nothing"}
    ports = {6641: "OVN_Northbound", 6645: "OVN_Southbound", 6664: "Ovenbird"}
    assert {written(first, ADDRESS["c1"], port, database, everything) for port, database in ports.items()} == {""}

    def closed() -> bool:
        return all(
            "not reached" in written(compute, ADDRESS["c1"], port, database, everything)
            for port, database in ports.items()
        )

    assert closed()
    first.run(["nft", "flush", "ruleset"]).checked(subject="nft")
    eventually_sync(closed, within_s=10)


def test_expiring_certificates_are_renewed_automatically(pair: Lab) -> None:
    with busy(pair, "first"):
        before = daemons(pair)
        short = {name: certify(pair, node, 30) for name, node in pair.nodes.items()}
        for name, node in pair.nodes.items():
            eventually_sync(lambda: present(node)[0] != short[name], within_s=15)  # noqa: B023
            assert 360 < present(node)[1] < 366
    assert daemons(pair) == before, "no daemon was restarted"


@pytest.mark.ci
def test_certificates_can_be_listed_and_renewed(pair: Lab) -> None:
    output = asked(pair.node("c1"), "cert", "list")["certificates"]
    assert {one["host"]: one["signs"] for one in output} == {"c1": True, "n1": False}
    assert {one["issuer"] for one in output} == {"Ovenbird cluster blue"}
    assert all(363 < one["days_left"] < 366 for one in output)
    before = {name: present(node)[0] for name, node in pair.nodes.items()}
    output = asked(pair.node("c1"), "cert", "renew", "n1")["certificates"]
    assert [one["host"] for one in output] == ["n1"]
    assert {name for name, node in pair.nodes.items() if present(node)[0] != before[name]} == {"n1"}
    wrong = ovenbird(pair.node("c1"), "cert", "renew", "n2")
    assert wrong.status == 2
    assert "the cluster has no host n2" in wrong.stderr


def make_older(lab: Lab) -> None:
    """Put the cluster into the state of a version without RBAC, and leave the central host's agent stopped."""
    first = lab.node("c1")
    agent = first.pids()["agent"]
    agent.signal(signal.SIGTERM)
    agent.wait_gone(timeout_s=10)
    schema = json.loads(SCHEMAS[Database.OVENBIRD].read_text())
    del schema["tables"]["RBAC_Role"], schema["tables"]["RBAC_Permission"]
    first.path("/run/older").write_text(json.dumps({**schema, "version": "1.6.0"}))
    forget = {"op": "mutate", "table": "Cluster", "where": [], "mutations": [["marks", "delete", ["set", [":access"]]]]}
    server = "unix:/run/ovenbird/db.sock"
    first.run(["ovsdb-client", "convert", server, "/run/older"]).checked(subject="convert")
    first.run(["ovsdb-client", "transact", server, json.dumps(["Ovenbird", forget])]).checked(subject="transact")
    for node in lab.nodes.values():
        node.path("/var/lib/ovenbird/access").unlink()
    first.run(["nft", "delete", "table", "inet", "ovenbird_central"]).checked(subject="nft")
    cut_all_connections(lab)


@pytest.mark.destructive
def test_cluster_of_an_older_version_enables_rbac_automatically(pair: Lab) -> None:
    first, compute = pair.node("c1"), pair.node("n1")
    make_older(pair)
    start_agent(first)
    eventually_sync(lambda: is_healthy(pair, 2), within_s=30, every_s=0.5)
    others = change("Node", "name", "c1", {"boot_id": "x"})
    # The server may be reconfiguring its listeners, which closes connections.
    eventually_sync(lambda: written(compute, ADDRESS["c1"], 6661, "Ovenbird", others) == "", within_s=5)
    with pinging(pair):
        chassis = {name: one for name, one in daemons(pair).items() if "ovs-vswitchd" in name or "ovn-con" in name}
        eventually_sync(
            lambda: "prohibit" in written(compute, ADDRESS["c1"], 6661, "Ovenbird", others), within_s=40, every_s=0.5
        )
    assert chassis.items() <= daemons(pair).items()
    eventually_sync(lambda: is_healthy(pair, 2), within_s=30, every_s=0.5)


def reasons(lab: Lab) -> dict[str, dict]:
    output = json.loads(ovenbird(lab.node("c1"), "status", "-o", "json").stdout)
    return {one["rule"]: one for one in output.get("reasons", ())}


def test_host_with_an_expired_certificate_rejoins_with_its_state(pair: Lab) -> None:
    first, compute = pair.node("c1"), pair.node("n1")
    system = ["ovs-vsctl", "get", "Open_vSwitch", ".", "_uuid"]
    uuid, word = compute.run(system).checked(subject="n1").stdout, token(pair, "n1")
    certify(pair, compute, -5)
    ended = eventually_sync(lambda: reasons(pair).get("certificate.ended"), within_s=20, every_s=0.5)
    assert "the certificate of n1 expired less than a day ago" in ended["message"]
    assert "`ovenbird host add n1`" in ended["hint"]
    checked = json.loads(ovenbird(first, "check", "-o", "json").stdout)["findings"]
    assert [one["subject"] for one in checked if one["rule"] == "certificate.ended"] == ["n1"]
    log = compute.path("/var/log/ovenbird/agent.log")
    eventually_sync(lambda: "certificate.not_renewed" in log.read_text(), within_s=20)
    assert "`ovenbird join TOKEN` on n1" in log.read_text()
    cut_all_connections(pair)
    eventually_sync(lambda: not is_connected(compute), within_s=20, every_s=0.2)

    a_day_off = ["env", f"LD_PRELOAD={FAKETIME}", "FAKETIME=+1d", OVENBIRD, "join", word]
    assert re.search(r"clock is 8640\d s ahead", compute.run(a_day_off, timeout_s=60).stderr)
    output = ovenbird(compute, "join", word).checked(subject="join")
    assert "n1 has a new certificate from cluster blue" in output.stderr
    eventually_sync(lambda: is_connected(compute) and is_healthy(pair, 2), within_s=30, every_s=0.5)
    assert compute.run(system).stdout == uuid
    assert "already" in ovenbird(compute, "join", word).stderr


def test_certificate_is_not_issued_for_another_host_name(pair: Lab) -> None:
    compute = pair.node("n1")
    own = ["--cert", f"{KEYS}/host.pem", "--key", f"{KEYS}/host-key.pem"]

    def refused(host: str, *shown: str) -> str:
        body = json.dumps({"host": host, "request": request(new_key(), host)})
        words = ["curl", "-sS", "--cacert", f"{KEYS}/ca.pem", *shown, "-d", body]
        output = compute.run([*words, f"https://{ADDRESS['c1']}:6660/v1/certificate"]).checked(subject="curl").stdout
        return str(json.loads(output)["error"]["message"])

    assert refused("c1", *own) == "c1 presented the certificate of n1"
    assert refused("n1") == "n1 presented no certificate of this cluster"
    log = pair.node("c1").path("/var/log/ovenbird/agent.log").read_text()
    assert "host.not_certified" in log
    assert "PRIVATE KEY" not in log


def declare(lab: Lab, roles: str) -> None:
    declared = f"{{kind: Host, name: n1, spec: {{address: {ADDRESS['n1']}, roles: [{roles}]}}}}"
    lab.node("c1").run([OVENBIRD, "apply", "-f", "-"], stdin=declared).checked(subject="apply")


@pytest.mark.destructive
def test_host_has_the_ca_key_and_issues_join_tokens_only_while_it_is_central(pair: Lab) -> None:
    second = pair.node("n1")
    key = second.path(AUTHORITY)
    assert not key.exists()
    declare(pair, "central, compute")
    eventually_sync(key.exists, within_s=30)
    assert key.stat().st_mode & 0o777 == 0o600
    assert read_ca(second.path(KEYS)) == authority(pair)
    eventually_sync(lambda: ovenbird(second, "host", "add", "n2").ok, within_s=60, every_s=0.5)
    eventually_sync(lambda: len(members(pair).get("ovenbird", ())) == 2, within_s=60, every_s=0.5)
    certify(pair, second, -5)  # a central host renews its own, so a cluster recovers from a long shutdown
    eventually_sync(lambda: present(second)[1] > 360, within_s=20)
    eventually_sync(lambda: is_healthy(pair, 2), within_s=60, every_s=0.5)

    declare(pair, "compute")
    eventually_sync(lambda: not key.exists(), within_s=60)
    assert authority(pair)


@pytest.mark.destructive
def test_ca_rotation_is_aborted_and_survives_a_killed_command_and_agent(pair: Lab) -> None:
    first, second, old = pair.node("c1"), pair.node("n1"), authority(pair)
    declare(pair, "central, compute")
    eventually_sync(second.path(AUTHORITY).exists, within_s=60)
    eventually_sync(lambda: len(members(pair).get("ovenbird", ())) == 2, within_s=60, every_s=0.5)
    eventually_sync(lambda: is_healthy(pair, 2), within_s=60, every_s=0.5)
    second.run(["cp", "-rL", KEYS, "/etc/ovenbird/old"]).checked(subject="cp")
    held = second.daemon("agent")
    held.signal(signal.SIGSTOP)  # keeps each rotation in its first phase
    try:
        with killed(first, "cert", "rotate-ca") as aborted:
            eventually_sync(lambda: len(read_cas(first.path(KEYS))) == 2, within_s=10)
        assert asked(first, "operation", "abort", aborted)["operation"]["state"] == "aborted"
        assert read_cas(first.path(KEYS)) == [old]
        held.signal(signal.SIGCONT)  # the next preflight needs a recent report
        eventually_sync(lambda: ovenbird(first, "cert", "renew", "n1").ok, within_s=20, every_s=0.5)
        held.signal(signal.SIGSTOP)
        with killed(first, "cert", "rotate-ca") as id_:
            eventually_sync(lambda: "n1" in newest(first)["waiting"], within_s=10)
        assert refusal(first, "cert", "rotate-ca", *own_authority_of(first)) == "busy"
        assert asked(first, "cert", "list")["rotation"]["operation"] == id_
        dump = first.run(["ovsdb-client", "dump", "unix:/run/ovenbird/db.sock", "Ovenbird"]).stdout
        assert id_ in dump
        assert "PRIVATE KEY" not in dump
        kill_agent(first)
    finally:
        held.signal(signal.SIGCONT)

    def options(keys: str) -> list[str]:
        return [f"--private-key={keys}/host-key.pem", f"--certificate={keys}/host.pem", f"--ca-cert={KEYS}/ca.pem"]

    remote = f"ssl:{ADDRESS['c1']}:6641"
    monitor = ["ovsdb-client", *options("/etc/ovenbird/old"), "monitor", remote, "OVN_Northbound", "NB_Global"]
    old_client = second.popen(monitor, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    assert old_client.stdout is not None
    assert old_client.stdout.readline(), "the certificate from the old CA is still accepted"
    start_agent(first)
    assert ended(first)["state"] == "done", "the restarted agent finishes the rotation without a command"
    assert old_client.wait(timeout=20) != 0, "the connection with the old certificate is closed"
    old_client.stdout.close()
    assert asked(first, "cert", "list")["rotation"] is None
    new = authority(pair)
    assert new.certificate != old.certificate
    for node in pair.nodes.values():
        assert node.path(f"{KEYS}/ca.pem").read_text() == new.certificate
        assert new.has_signed(node.path(f"{KEYS}/host.pem").read_text())
        assert node.path(AUTHORITY).read_text() == new.key

    def databases(keys: str) -> str:
        return second.run(["ovsdb-client", "--timeout=5", *options(keys), "list-dbs", remote]).stdout

    assert "OVN_Northbound" in databases(KEYS)
    assert databases("/etc/ovenbird/old") == "", "a certificate from the old CA is rejected"
    cut_all_connections(pair)
    eventually_sync(lambda: is_healthy(pair, 2), within_s=30, every_s=0.5)


@pytest.mark.destructive
def test_ca_is_replaced_by_a_site_ca_without_interruption(pair: Lab) -> None:
    first = pair.node("c1")
    certificate, key = own_authority_of(first)[1::2]
    wrong = ovenbird(first, "cert", "rotate-ca", "--ca-cert", certificate, "--ca-key", f"{KEYS}/host-key.pem")
    assert (wrong.status, "the key does not match the certificate" in wrong.stderr) == (2, True)
    unused = read_token(token(pair, "n2"))
    ovenbird(first, "access", "add", "anna", "--role", "read").checked(subject="access")
    eventually_sync(lambda: is_healthy(pair, 2), within_s=60, every_s=0.5)
    with busy(pair, "second"):
        before = daemons(pair)
        done = ovenbird(first, "cert", "rotate-ca", "--ca-cert", certificate, "--ca-key", key, "-o", "json")
    assert daemons(pair) == before, "no daemon was restarted"
    answer = json.loads(done.checked(subject="rotate-ca").stdout)
    assert answer.keys() >= {"cluster", "observer", "encrypted", "certificates", "people"}
    contract = Contract()
    contract.check("POST", "/v1/certificates/own-authority", 200, answer)
    assert not contract.mismatches
    assert (answer["people"], "anna" in done.stderr, "Prometheus" in done.stderr) == (["anna"], True, True)
    assert not list(first.path(KEYS).glob("next-ca-*"))
    output = answer["certificates"]
    body = json.dumps({"host": "n2", "secret": unused.secret, "request": request(new_key(), "n2"), "settings": {}})
    joined = first.run(["curl", "-sSk", "-d", body, f"https://{ADDRESS['c1']}:6660/v1/join"]).checked(subject="curl")
    assert json.loads(joined.stdout)["error"]["code"] == "token_unknown"
    assert {one["host"]: one["issuer"] for one in output} == {"c1": "O=Network", "n1": "O=Network"}
    cut_all_connections(pair)
    eventually_sync(lambda: is_healthy(pair, 2), within_s=30, every_s=0.5)
