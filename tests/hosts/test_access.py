"""Access control on real machines. The cluster starts from a static cluster file, without TLS."""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path

import pytest
from tests.hosts.machine import Machine
from tests.hosts.trio import UPLINKS, Trio
from tests.hosts.wires import UNDERLAY, Wires
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird.pki.ca import new_key, request
from ovenbird.pki.key_files import read_ca, write_host

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]

KEYS = "/etc/ovenbird/tls"
CHANGES = 1000
LONGEST_S = 60.0
"""The longest time that a change may take while APIs and databases restart on a busy machine."""


def cluster_file(trio: Trio) -> str:
    hosts = [
        {"name": each.name, "address": each.address, "roles": roles, "uplinks": {"ext": UPLINKS[each.name]}}
        for each in trio.all
        for roles in [["central", "gateway", "compute"]]
    ]
    return json.dumps({"name": "blue", "hosts": hosts})


@pytest.fixture(scope="module")
def trio(package: Path, disks: Path, wires: Wires) -> Iterator[Trio]:
    """Three machines with the package and a cluster file, and workloads that reach each other."""
    made = Trio("bookworm", package, disks, wires)
    try:
        for machine in made.all:
            machine.write("/etc/ovenbird/cluster.yaml", cluster_file(made))
            machine.write("/etc/ovenbird/allow-plain-tcp", "")
            machine.write("/etc/ovenbird/managed", "")  # as after an installation on a system without OVN
        made.all[0].write("/etc/ovenbird/bootstrap", "")
        made.boot()
        eventually_sync(lambda: made.all[0].run("ovenbird", "status").ok, within_s=300, every_s=1)
        made.declare()
        yield made
    finally:
        made.remove()


@pytest.fixture(scope="module")
def encrypted(trio: Trio) -> Trio:
    """That cluster with TLS."""
    trio.await_healthy()
    if "does not use TLS" in trio.all[0].do("ovenbird", "cert", "list"):
        trio.all[0].do("ovenbird", "cert", "encrypt", timeout_s=600)
    trio.await_healthy()
    return trio


@pytest.fixture(scope="module")
def two_centrals(encrypted: Trio) -> None:
    """h3 is no longer central, so it has no CA key to sign its own certificates with."""
    machine = encrypted.all[2]
    declare_roles(encrypted, machine, "gateway, compute")
    eventually_sync(lambda: not machine.read(f"{KEYS}/ca-key.pem"), within_s=120, every_s=1)


@contextmanager
def changing(trio: Trio, prefix: str, least: int) -> Iterator[None]:
    """Apply objects continuously, at least `least` of them, and check that none is lost."""
    api = Client([machine.path("/run/ovenbird/api.sock") for machine in trio.all[:2]])
    over, count = [False], [0]

    def write() -> None:
        while not over[0] or count[0] < least:
            text = f"{{kind: SecurityGroup, name: {prefix}{count[0]}, spec: {{}}}}"
            body = {"documents": [{"file": "test", "text": text}], "dry_run": False}
            deadline_s = time.monotonic() + LONGEST_S
            while not try_apply(api, body):
                assert time.monotonic() < deadline_s, f"change {count[0]} was not accepted"
            count[0] += 1

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            yield
        finally:
            over[0] = True
        writing.result()
    there = {one["name"] for one in api.get("/v1/objects", query={"kind": "SecurityGroup"})["objects"]}
    assert there >= {f"{prefix}{number}" for number in range(count[0])}


def try_apply(api: Client, body: dict) -> bool:
    """Apply a change, and return whether it was accepted. Repeating it is harmless."""
    try:
        api.post("/v1/apply", body, timeout_s=LONGEST_S)
    except Unavailable, Timeout:
        return False
    return True


@pytest.mark.before("encrypted")
def test_plain_tcp_cluster_is_encrypted_under_traffic(trio: Trio) -> None:
    trio.await_healthy()
    first = trio.all[0]
    assert "does not use TLS" in first.do("ovenbird", "cert", "list")
    before = {machine.name: trio.daemons(machine) for machine in trio.all}
    with trio.no_packet_loss(), changing(trio, "tcp", 100):
        result = first.run("ovenbird", "cert", "encrypt", timeout_s=600)
    assert result.ok, result.stderr
    assert "accept only TLS" in result.stderr
    trio.await_healthy()
    members = json.loads(first.do("ovenbird", "host", "list", "-o", "json"))["databases"].values()
    assert {one["address"].split(":")[0] for each in members for one in each["members"]} == {"ssl"}
    kept = ("ovs-vswitchd", "ovn-controller")
    for machine in trio.all:
        assert {pid: name for pid, name in before[machine.name].items() if name in kept}.items() <= trio.daemons(
            machine
        ).items()


@pytest.mark.usefixtures("encrypted")
def test_remote_user_is_limited_to_the_role(trio: Trio, wires: Wires, tmp_path: Path) -> None:
    first = trio.all[0]
    wires.add_underlay_address(f"{UNDERLAY}.200")

    def desk(*words: str, given: str = "") -> subprocess.CompletedProcess[str]:
        home = {"HOME": str(tmp_path), "PATH": os.environ["PATH"]}
        program = ["env", "-i", *(f"{name}={value}" for name, value in home.items()), sys.prefix + "/bin/ovenbird"]
        return wires.outside(*program, *words, given=given)

    def token(role: str) -> str:
        return first.do("ovenbird", "access", "add", "anna", "--role", role).split()[-1]

    result = desk("login", "-", given=token("read"))
    assert "cluster blue as anna with role read" in result.stdout + result.stderr
    assert "vm1" in desk("--context", "blue", "get", "ports").stdout
    change = "{kind: SecurityGroup, name: annas, spec: {}}"
    refused = desk("--context", "blue", "apply", "-f", "-", given=change)
    assert (refused.returncode, "anna" in refused.stderr) == (3, True), refused.stderr
    assert not first.run("ovenbird", "describe", "securitygroup", "annas").ok

    desk("login", "-", given=token("operate"))
    assert desk("--context", "blue", "apply", "-f", "-", given=change).returncode == 0
    assert f"anna@{UNDERLAY}.200" in first.do("ovenbird", "events", "--since", "10m")
    assert desk("--context", "blue", "access", "add", "eve", "--role", "read").returncode == 3
    first.do("ovenbird", "access", "remove", "anna")
    assert desk("--context", "blue", "get", "ports").returncode != 0


def declare_roles(trio: Trio, machine: Machine, roles: str) -> None:
    spec = f"{{address: {machine.address}, roles: [{roles}], uplinks: {{ext: {UPLINKS[machine.name]}}}}}"
    text = f"{{kind: Host, name: {machine.name}, spec: {spec}}}"
    words = ("sh", "-c", 'echo "$1" | ovenbird apply -f -', "sh", text)
    eventually_sync(lambda: trio.all[0].run(*words).ok, within_s=60, every_s=1)  # its API may be restarting


@pytest.mark.usefixtures("two_centrals")
def test_host_with_an_expired_certificate_rejoins(trio: Trio) -> None:
    first, machine = trio.all[0], trio.all[2]
    authority, key = read_ca(first.path(KEYS)), new_key()
    assert authority is not None
    expired = authority.sign(request(key, "h3"), "h3", machine.address, life=timedelta(seconds=-5))
    machine.power_off()
    write_host(machine.place(f"{KEYS}/host.pem").parent, key=key, certificate=expired, trusted=authority.certificate)
    machine.boot()

    def lacks_only_a_third_member() -> bool:
        reasons = {one["rule"]: one["message"] for one in first.ask("status").get("reasons", ())}
        assert reasons.keys() == {"database.two_members"}, reasons
        return True

    eventually_sync(
        lambda: "ovenbird join TOKEN" in machine.do("journalctl", "-u", "ovenbird"), within_s=120, every_s=1
    )
    machine.do(*first.do("ovenbird", "host", "add", "h3").split(), timeout_s=120)
    eventually_sync(lacks_only_a_third_member, within_s=120, every_s=1)
    eventually_sync(trio.reaches_all, within_s=120, every_s=1)


@pytest.mark.destructive
@pytest.mark.usefixtures("two_centrals")
def test_removed_host_is_blocked_and_ca_rotation_invalidates_its_keys_under_1000_changes(
    trio: Trio,
) -> None:
    eventually_sync(trio.reaches_all, within_s=120, every_s=1)
    first, member, removed = trio.all
    removed.do("cp", "-rL", KEYS, "/root/old")
    shutil.copytree(removed.path("/root/old"), member.path("/root/old"))
    keys = "--private-key=/root/old/host-key.pem --certificate=/root/old/host.pem --ca-cert=/root/old/ca.pem"
    remote = f"ssl:{first.address}:6642"

    def is_let_in(machine: Machine) -> bool:
        return machine.run("sh", "-c", f"ovsdb-client --timeout=5 {keys} list-dbs {remote}").ok

    def watching(machine: Machine) -> str:
        command = f"ovsdb-client {keys} monitor {remote} OVN_Southbound SB_Global > /root/seen 2>&1 & echo $!"
        pid = machine.do("sh", "-c", command).strip()
        eventually_sync(lambda: machine.read("/root/seen"), within_s=30)
        return pid

    pid = watching(removed)
    first.do("ovenbird", "port", "detach", "vm3")
    first.do("ovenbird", "host", "remove", "h3", timeout_s=120)
    eventually_sync(lambda: not removed.run("kill", "-0", pid).ok, within_s=60)
    assert not is_let_in(removed)

    device = json.loads(removed.do("ip", "-j", "route", "get", first.address))[0]["dev"]
    removed.do("ip", "address", "add", f"{UNDERLAY}.77/24", "dev", device)
    removed.do("ip", "route", "replace", first.address, "dev", device, "src", f"{UNDERLAY}.77")
    removed.do("ping", "-c1", "-W10", first.address)
    assert not is_let_in(removed)

    eventually_sync(lambda: is_let_in(member), within_s=30, every_s=1)  # its keys still work from an admitted address
    pid = watching(member)
    with trio.no_packet_loss("vm2", "192.168.1.11"), changing(trio, "ca", CHANGES):
        result = first.run("ovenbird", "cert", "rotate-ca", timeout_s=400)
    assert result.ok, result.stderr
    eventually_sync(lambda: not member.run("kill", "-0", pid).ok, within_s=30)
    assert not is_let_in(member)
