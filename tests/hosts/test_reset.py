"""Machines that were cloned, reverted or removed while they were off."""

import json
import re
import signal
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine, boot
from tests.hosts.trio import EXAMPLE
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]

FLOATING_IP = "172.16.0.101"
"""Of vm1, which runs on h1."""
CA_KEY = "/etc/ovenbird/tls/ca-key.pem"
UPLINK = ("--uplink", "ext=eth1")
SLOW_S = 150
WAIT_S = 50


@dataclass(frozen=True)
class ClusterWithSpare:
    """h1, h2 and h3 have all roles. h4 is a spare machine."""

    h1: Machine
    h2: Machine
    h3: Machine
    h4: Machine
    wires: Wires

    def join(self, machine: Machine, *options: str) -> None:
        machine.do("ovenbird", "join", self.token(machine.name), *options, timeout_s=SLOW_S)

    def token(self, name: str) -> str:
        return str(eventually_sync(lambda: result(self.h1, "host", "add", name).get("token"), within_s=60, every_s=1))

    def change(self, *words: str) -> None:
        """Run a command that is refused until the cluster has noticed a failure or has finished the last change."""

        def succeeds() -> bool:
            return bool(self.h1.do("ovenbird", *words, timeout_s=SLOW_S)) or True

        eventually_sync(succeeds, within_s=WAIT_S, every_s=2)

    def rules(self) -> set[str]:
        return {each["rule"] for each in result(self.h1, "status").get("reasons", [{"rule": "no status"}])}

    def await_healthy(self, *names: str) -> dict[str, str]:
        """Wait until the cluster is healthy with exactly these hosts, and return their installations."""

        def installations() -> dict[str, str]:
            status = result(self.h1, "status")
            assert status.get("verdict") == "healthy", status.get("reasons")
            assert sorted(status["installations"]) == list(names)
            return dict(status["installations"])

        return eventually_sync(installations, within_s=WAIT_S, every_s=3)

    def purge_spare(self) -> None:
        """Make h4 leave the cluster, and power it off."""
        self.h4.do("dpkg", "--purge", "ovenbird", timeout_s=SLOW_S)
        self.h4.pull_the_plug()
        self.await_healthy("h1", "h2", "h3")

    def subjects(self, kind: str) -> list[str]:
        events = result(self.h1, "events", "--last", "1000").get("events", [])
        return sorted(each["subject"] for each in events if each["kind"] == kind)


def result(machine: Machine, *words: str) -> dict[str, Any]:
    return dict(json.loads(machine.run("ovenbird", *words, "-o", "json", timeout_s=SLOW_S).stdout or "{}"))


def await_left(machines: Sequence[Machine]) -> None:
    """Wait until the machines have left, and check that they serve nothing and have archived their databases."""
    for machine in machines:
        eventually_sync(machine.path("/var/lib/ovenbird/cluster.left").exists, within_s=WAIT_S, every_s=1)
        assert not machine.path(CA_KEY).exists()
        assert not machine.path("/var/lib/ovenbird/ovenbird.db").exists()
        assert not machine.run("pgrep", "^ovn-").ok
        assert "actions=" not in machine.do("ovs-ofctl", "dump-flows", "br-int")


@pytest.fixture(scope="module")
def site(package: Path, disks: Path, wires: Wires) -> Iterator[ClusterWithSpare]:
    root = root_with_all("bookworm")
    machines = [Machine(f"h{n}", n, root, disks / f"identity-h{n}", wires, installed=package) for n in (1, 2, 3, 4)]
    made = ClusterWithSpare(machines[0], machines[1], machines[2], machines[3], wires)
    try:
        boot(made.h1, made.h2, made.h3)
        made.h1.do("ovenbird", "init", *UPLINK, timeout_s=SLOW_S)
        for machine in (made.h2, made.h3):
            made.join(machine, *UPLINK)
        made.change("apply", "-f", EXAMPLE, "--wait")
        made.change("port", "attach", "vm1", "--node", "h1", "--wait")
        made.await_healthy("h1", "h2", "h3")
        yield made
    finally:
        for machine in machines:
            if not machine.is_off:
                print(machine.run("journalctl", "-u", "ovenbird", "-p", "warning", "-n", "40").stdout)  # noqa: T201
        for machine in machines:
            machine.remove()


def test_clone_neither_joins_as_the_original_nor_removes_it(site: ClusterWithSpare, tmp_path: Path) -> None:
    before, clone = site.await_healthy("h1", "h2", "h3"), site.h4
    assert result(site.h3, "host", "reset", "--force")["error"]["code"] == "is_member"
    snapshot = site.h3.snapshot(tmp_path / "h3")
    clone.replace_disk(snapshot)
    boot(clone)
    assert "ovenbird host reset" in result(clone, "status")["error"]["hint"]
    refusal = result(clone, "join", site.token("h4"))["error"]
    assert (refusal["code"], "ovenbird host reset" in refusal["hint"]) == ("copied_host", True)
    clone.do("dpkg", "--purge", "ovenbird", timeout_s=SLOW_S)
    assert not clone.path(CA_KEY).exists()
    assert site.await_healthy("h1", "h2", "h3") == before

    clone.replace_disk(snapshot)
    boot(clone)
    assert result(clone, "host", "reset", "--dry-run")["condition"] == "copy"
    assert clone.path(CA_KEY).exists()
    archive = result(clone, "host", "reset")["archive"]
    assert {"cluster.yaml", "tls", "node"} <= set(clone.do("ls", archive).split())
    assert not clone.path(f"{archive}/tls/ca-key.pem").exists()
    assert not result(clone, "host", "reset")["changed"]
    site.join(clone, "--roles", "compute")
    assert site.await_healthy("h1", "h2", "h3", "h4").items() > before.items()
    site.purge_spare()


def test_removed_and_reverted_hosts_join_again_after_a_ca_rotation(site: ClusterWithSpare, tmp_path: Path) -> None:
    site.h4.replace_disk()
    boot(site.h4)
    site.join(site.h4, "--roles", "compute")
    before, removed, reverted = site.await_healthy("h1", "h2", "h3", "h4"), site.h4, site.h3
    snapshot = reverted.snapshot(tmp_path / "h3")
    removed.pull_the_plug()
    site.change("host", "remove", "h4", "--force")
    site.await_healthy("h1", "h2", "h3")
    site.change("cert", "rotate-ca")
    reverted.replace_disk(snapshot)
    boot(removed, reverted)
    await_left([removed])
    eventually_sync(lambda: "host.certificate_rejected" in site.rules(), within_s=WAIT_S, every_s=3)
    assert reverted.path(CA_KEY).exists(), "a rejected certificate does not mean that the host was removed"
    assert "ovenbird host reset" in result(reverted, "join", site.token("h3"))["error"]["hint"]
    assert result(reverted, "host", "reset")["condition"] == "other_ca"
    site.join(reverted, *UPLINK)
    site.join(removed, "--roles", "compute")
    after = site.await_healthy("h1", "h2", "h3", "h4")
    assert {host for host in after if after[host] != before[host]} == {"h3", "h4"}
    assert site.subjects("host.returned") == ["h4"]
    site.purge_spare()


@pytest.mark.destructive
def test_replaced_hosts_that_return_together_stop(site: ClusterWithSpare, tmp_path: Path) -> None:
    lost, uuid = (site.h2, site.h3), result(site.h1, "status")["cluster_uuid"]
    for machine in lost:
        machine.pull_the_plug()
    snapshots = [machine.snapshot(tmp_path / machine.name) for machine in lost]
    site.change("db", "recover", "--without", "h2", "--without", "h3")
    site.change("host", "replace", "h2", "h5", "--force")
    site.change("host", "replace", "h3", "h6", "--force")
    eventually_sync(lambda: pings(site), within_s=WAIT_S, every_s=1)

    def is_shut_out() -> bool:
        rules = site.h1.do("nft", "list", "table", "inet", "ovenbird_central")
        return "tcp reset" in rules and site.h1.address in rules and not any(each.address in rules for each in lost)

    eventually_sync(is_shut_out, within_s=WAIT_S, every_s=1)
    assert result(site.h1, "status")["cluster_uuid"] == uuid
    ping = site.wires.start_outside(tmp_path / "ping", "ping", "-q", "-i", "0.2", "-w", "600", FLOATING_IP)
    try:
        boot(*lost)
        await_left(lost)
        eventually_sync(lambda: site.subjects("host.returned").count("h2"), within_s=60, every_s=2)
    finally:
        ping.send_signal(signal.SIGINT)
        ping.wait(10)
    counts = re.search(r"(\d+) packets transmitted, (\d+) received,(.*)", (tmp_path / "ping").read_text())
    assert counts is not None
    assert int(counts[2]) >= int(counts[1]) - 1 > 10, counts[0]
    assert "duplicates" not in counts[3]

    # The same return while they cannot ask h1: they form a second cluster, which stops as soon as they can.
    drop = "chain input { type filter hook input priority 0; iifname != lo tcp dport 6660 drop; }"
    site.h1.do("nft", f"table inet no_answers {{ {drop}; }}")
    for machine, snapshot in zip(lost, snapshots, strict=True):
        machine.replace_disk(snapshot)
    boot(*lost)
    eventually_sync(lambda: "host.second_cluster" in site.rules(), within_s=WAIT_S, every_s=3)
    assert all(machine.path(CA_KEY).exists() for machine in lost), "silence does not mean that they were removed"
    site.h1.do("nft", "delete", "table", "inet", "no_answers")
    await_left(lost)
    assert all(machine.do("sh", "-c", "ls /var/lib/ovn/ovnnb_db.db.removed-*") for machine in lost)
    eventually_sync(lambda: "host.second_cluster" not in site.rules(), within_s=60, every_s=3)
    eventually_sync(lambda: pings(site), within_s=60, every_s=1)
    assert site.subjects("host.second_cluster")


def pings(site: ClusterWithSpare) -> bool:
    """Whether ten pings in a row reach the floating IP, each once."""
    output = site.wires.outside("ping", "-q", "-c", "10", "-i", "0.2", "-W", "1", FLOATING_IP).stdout
    return "10 received, 0% packet loss" in output
