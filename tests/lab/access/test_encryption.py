"""Enabling TLS on a running cluster that is configured by a file and uses plain TCP."""

import json
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

import pytest
from tests.lab.access.certificates_support import pinging
from tests.lab.hosts.join_support import asked, ovenbird
from tests.lab.labs import Topology
from tests.lab.operations import ended, kill_agent, killed, newest, refusal, remove_dead
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import start_agent

LONGEST_S = 15.0
"""How long a write may be delayed while a database member or an API server restarts."""


PLAIN = Topology.of("""
encrypted: false
nodes:
  - {name: c1, roles: [central, compute]}
  - {name: c2, roles: [central, compute]}
  - {name: c3, roles: [central]}
  - {name: n1, roles: [compute]}
""")
pytestmark = [pytest.mark.lab, pytest.mark.timeout(300), pytest.mark.destructive, pytest.mark.topology(PLAIN)]


@contextmanager
def changing(lab: Lab) -> Iterator[None]:
    """Declare networks continuously, and check that no write is lost or delayed for long."""
    api = Client([lab.node(name).path("/run/ovenbird/api.sock") for name in ("c1", "c2", "c3")])
    written, over = list[str](), Event()

    def write() -> None:
        while not over.wait(0.1):
            name, began_s = f"during{len(written)}", time.monotonic()
            text = f"{{kind: Network, name: {name}, spec: {{cidr: 192.168.2.0/24}}}}"
            body = {"documents": [{"file": "test", "text": text}], "dry_run": False}
            while not tried(api, body):
                assert time.monotonic() - began_s < LONGEST_S
            written.append(name)

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            yield
        finally:
            over.set()
        writing.result()
    there = {one["name"] for one in api.get("/v1/objects", query={"kind": "Network"})["objects"]}
    assert len(written) > 50
    assert there >= set(written)


def tried(api: Client, body: dict) -> bool:
    """Apply a manifest and return whether an API server accepted it. Repeating it is harmless."""
    try:
        api.post("/v1/apply", body, timeout_s=LONGEST_S)
    except Unavailable, Timeout:
        return False
    return True


def protocols(lab: Lab, observer: str = "c1") -> dict[str, set[str]]:
    """Return the protocols that the members of each database currently use."""
    databases = asked(lab.node(observer), "host", "list")["databases"]
    return {name: {one["address"].split(":")[0] for one in each["members"]} for name, each in databases.items()}


def test_plain_tcp_cluster_is_encrypted_while_running(lab: Lab) -> None:
    first, compute = lab.node("c1"), lab.node("n1")
    output = ovenbird(first, "cert", "encrypt", "--dry-run").stderr
    assert "4 hosts would get certificates, and 3 central hosts" in output
    with pinging(lab, "c2"), changing(lab):
        with killed(first, "cert", "encrypt"):
            eventually_sync(lambda: any("restarted" in step for step in newest(first)["steps"]), within_s=90)
        kill_agent(first)
        plain = {name: {"tcp"} for name in ("nb", "sb", "ovenbird")}
        eventually_sync(lambda: protocols(lab, "c2") == plain, within_s=10)  # c2 may be restarting its servers
        assert refusal(lab.node("c2"), "operation", "abort", newest(lab.node("c2"))["id"]) == "too_late"
        lab.power_off("n1")
        start_agent(first)
        assert ended(first)["state"] == "done"
    assert protocols(lab) == {name: {"ssl"} for name in ("nb", "sb", "ovenbird")}
    assert not first.run(["ovsdb-client", "--timeout=5", "list-dbs", "tcp:10.99.0.2:6642"]).ok

    # A host that was down during the conversion finds the databases, even if a cluster file has been put back.
    lab.power_on("n1")
    signed = {"c1": True, "c2": True, "c3": True, "n1": False}
    eventually_sync(lambda: is_signed(lab, signed), within_s=30, every_s=0.5)
    assert compute.path("/etc/ovenbird/cluster.yaml").exists()


def is_signed(lab: Lab, signs: dict[str, bool]) -> bool:
    """Whether all hosts report certificates from the cluster's CA. API servers may be restarting in the meantime."""
    status, listed = (ovenbird(lab.node("c1"), *words, "-o", "json") for words in (("status",), ("cert", "list")))
    if not status.ok or not listed.ok:
        return False
    found = json.loads(listed.stdout)["certificates"]
    assert {one["issuer"] for one in found} == {f"Ovenbird cluster {lab.name}"}
    return {one["host"]: one["signs"] for one in found} == signs


@pytest.mark.timeout(600)
@pytest.mark.parametrize("lost", ["c1", "c3"], ids=["executor", "other-central"])
def test_migration_finishes_after_a_central_host_is_lost_and_removed(lab: Lab, lost: str) -> None:
    first, second, late = lab.node("c1"), lab.node("c2"), lab.node("n1").daemon("agent")
    late.signal(signal.SIGSTOP)  # n1 keeps its cluster file, which lists the lost host
    with killed(first, "cert", "encrypt"):
        eventually_sync(lambda: newest(first)["waiting"].startswith("issuing certificates to n1"), within_s=90)
    lab.power_off(lost)
    remove_dead(second, lost)
    late.signal(signal.SIGCONT)
    operation = ended(second)
    assert (operation["state"], operation["executor"] == "c1") == ("done", lost != "c1"), operation
    assert protocols(lab, "c2") == {name: {"ssl"} for name in ("nb", "sb", "ovenbird")}
    assert not asked(second, "get", "cluster", lab.name)["spec"].get("unencrypted")


BEGIN_WITHOUT_RECORD = """
from ovenbird.agent.cluster_config import read_cluster_config
from ovenbird.install.encryption import begin
from ovenbird.model.layout import Layout
from ovenbird.pki.ca import fingerprint
cluster = read_cluster_config(Layout()).cluster
begin(cluster, cluster.host("c1"), Layout())
print(fingerprint((Layout().keys / "ca.pem").read_text()), end="")
"""
