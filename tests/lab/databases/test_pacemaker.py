"""Active-backup databases under Pacemaker: no fault of the active host may let two hosts accept writes.

Skipped unless Pacemaker is installed, which scripts/test does. `OVENBIRD_FAILOVERS=20` sets the number of failovers.
"""

import fcntl
import os
import re
import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from tests.gateway_monitor import monitor_traffic, shell
from tests.hosts.write_monitor import monitor_writes
from tests.lab.databases.pacemaker_support import active, active_and_standby, losses
from tests.lab.labs import Topology, or_skip
from tests.waiting import eventually_sync

from ovenbird.central.active_backup.attributes import SCORE, STANDING
from ovenbird.central.active_backup.promotion import LEASE_S
from ovenbird.client.client import Client
from ovenbird.host.chassis.chassis import SWITCH_READY
from ovenbird.install.system_setup import OCF_AGENT
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.plan.pacemaker.promotion import ACTIVE_SCORE
from ovenbird.plan.pacemaker.resources import ADDRESS, DATABASES
from ovenbird_lab.lab.faults import DiskFull, Fault, Kill, MoveLeader, Partition, PowerOff, StandStill, Stop, snapshot
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, start_agent

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(3600),
    pytest.mark.skipif(shutil.which("pacemakerd") is None, reason="Pacemaker is not installed"),
    pytest.mark.destructive,
]

FAILOVERS = int(os.environ.get("OVENBIRD_FAILOVERS", "5"))
TWO_HOSTS = """
databases: active-backup
nodes:
  - {name: c1, roles: [central, gateway, compute]}
  - {name: c2, roles: [central, gateway, compute]}
"""
THREE_HOSTS = """
databases: active-backup
nodes:
  - {name: c1, roles: [central]}
  - {name: c2, roles: [central]}
  - {name: c3, roles: [central, gateway]}
"""
OUTSIDE, FLOATING_IP = "172.16.0.254", "172.16.0.101"
DECLARED = f"""
kind: ExternalNetwork
name: public
spec: {{physnet: ext, cidr: 172.16.0.0/24, gateway: {OUTSIDE}, pool: [172.16.0.100-172.16.0.199]}}
---
kind: Router
name: r1
spec: {{external: {{network: public}}}}
---
kind: Network
name: blue
spec: {{cidr: 192.168.1.0/24, router: r1}}
---
kind: Port
name: vm
spec: {{network: blue}}
---
kind: FloatingIP
name: vm
spec: {{network: public, address: {FLOATING_IP}, port: vm}}
"""
SLOW_RESOURCE = """
<primitive id="slow" class="ocf" provider="heartbeat" type="Delay">
  <instance_attributes id="slow-parameters">
    <nvpair id="slow-start" name="startdelay" value="70"/>
    <nvpair id="slow-stop" name="stopdelay" value="0"/>
    <nvpair id="slow-monitor" name="mondelay" value="0"/>
  </instance_attributes>
  <operations><op id="slow-start-operation" name="start" interval="0" timeout="120s"/></operations>
</primitive>
"""
"""Another application's resource, whose start takes longer than the `failure-timeout` of the databases."""
ACTIVE = "/run/ovenbird/databases-active"
TAKEOVER_DELAY_S = 6.25
DETECTION_S = 2.5
"""Corosync needs longer for its token and consensus timeouts."""
OUTAGE_LIMIT_S = 5.0
"""Generous for a busy machine, but less than a failover of the databases and the controller."""


@dataclass(frozen=True)
class Host:
    """Adapts a lab node to the machine interface that `watched` expects."""

    node: Node

    @property
    def name(self) -> str:
        return self.node.name

    @property
    def address(self) -> str:
        assert self.node.spec is not None
        return self.node.spec.address

    def path(self, path: str) -> Path:
        init = self.node.init
        return Path(f"/proc/{init.pid if init else 'none'}/root{path}")

    def local_addresses(self) -> set[str]:
        table = self.path("").parent / "net" / "fib_trie"
        lines = table.read_text("ascii").splitlines() if table.exists() else []
        return {above.split()[-1] for above, line in pairwise(lines) if "host LOCAL" in line}


@pytest.mark.ci
@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_survivor_of_two_hosts_takes_over_the_router_first_and_then_the_databases(lab: Lab) -> None:
    lost = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
    (survivor,) = (node for name, node in lab.nodes.items() if name != lost)
    api = Client(lab.central_sockets())
    api.post("/v1/apply", {"documents": [{"file": "test", "text": DECLARED}]})
    api.post("/v1/attachments", {"port": "vm", "node": survivor.name, "spec": {"type": "namespace"}})
    eventually_sync(lambda: gateway(api) and active(lab), within_s=60, every_s=1)
    if gateway(api) != lost:
        api.post("/v1/gateways/move", {"router": "r1", "to": lost})
    eventually_sync(lambda: gateway(api) == lost == active(lab), within_s=60, every_s=1)
    places = (shell(survivor), "vm", OUTSIDE, shell(lab.outside), "eth0", FLOATING_IP)
    with (
        monitor_traffic(*places) as traffic,
        monitor_writes([Host(node) for node in lab.nodes.values()], lab.spec.address) as seen,
    ):
        eventually_sync(lambda: seen.taken, within_s=20)
        PowerOff(lab=lab, node=lost, limit_s=120).inject()
        eventually_sync(lambda: seen.write_periods()[-1][0] == survivor.name, within_s=60)
        api = Client(lab.central_sockets())
        change = eventually_sync(lambda: failover(api, lost), within_s=60, every_s=1)
        eventually_sync(lambda: "ovnsb_copy" not in survivor.pids() and traffic.flows(), within_s=30)
        print(f"traffic outage {traffic.outage_s():.2f} s, write outage {seen.longest_wait_s():.1f} s, {change}")  # noqa: T201
        assert traffic.outage_s() < OUTAGE_LIMIT_S
        assert change["outage_ms"] / 1000 == pytest.approx(traffic.outage_s(), abs=2)
    assert not seen.overlaps()
    assert not seen.vip_without_databases


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_virtual_ip_that_moved_to_the_bridge_at_boot_does_not_stay_on_the_standby(lab: Lab) -> None:
    _, standby = active_and_standby(lab)
    virtual_ip = lab.current.cluster().address
    lab.power_off(standby.name)
    lab.power_on(standby.name, agent=False)
    # The test takes Pacemaker's part, so that the address is added before the move and deleted after it.
    eventually_sync(lambda: "corosync" in standby.pids(), within_s=10)
    Stop(lab=lab, node=standby.name, daemon="corosync").inject()
    assert standby.run(["ip", "address", "add", f"{virtual_ip}/24", "dev", "eth0"]).ok

    def switch_setups() -> int:
        return standby.logs()["agent"].read_text().count(SWITCH_READY)

    before = switch_setups()
    start_agent(standby)
    eventually_sync(lambda: switch_setups() > before, within_s=30, every_s=0.2)
    assert standby.run(["ip", "address", "delete", f"{virtual_ip}/24", "dev", "br-phy"]).ok
    Kill(lab=lab, node=standby.name, daemon="vswitchd").inject()  # the agent then restores the bridge's addresses
    eventually_sync(lambda: switch_setups() > before + 1, within_s=30, every_s=0.2)
    assert Host(standby).local_addresses() & {standby.address, virtual_ip} == {standby.address}


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_change_is_refused_with_the_reason_while_the_active_hosts_disk_is_full(lab: Lab) -> None:
    fault = or_skip(DiskFull(lab=lab, node=eventually_sync(lambda: active(lab), within_s=60, every_s=1)))
    fault.inject()
    api = Client(lab.central_sockets()[:1])
    with pytest.raises(Unavailable) as caught:
        for number in range(100):  # the file's last block still has some room
            text = f"kind: Network\nname: n{number}\nspec: {{cidr: 10.7.{number}.0/24}}"
            api.post("/v1/apply", {"documents": [{"file": "test", "text": text}]})
    assert (caught.value.code, "write failed" in caught.value.evidence) == ("cannot_write", True)


@pytest.mark.topology(Topology.of(THREE_HOSTS))
def test_host_without_database_servers_does_not_delay_a_failover_and_is_a_standby_once_they_run(lab: Lab) -> None:
    first = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
    broken, survivor = (node for name, node in lab.nodes.items() if name != first)
    lab.power_off(broken.name)
    lab.power_on(broken.name, agent=False)
    eventually_sync(lambda: f"Starting {broken.name}" in resources(survivor), within_s=60, every_s=0.5)
    PowerOff(lab=lab, node=first, limit_s=300).inject()
    eventually_sync(lambda: f"Promoted {survivor.name}" in resources(survivor), within_s=20, every_s=1)
    start_agent(broken)
    eventually_sync(lambda: f"Unpromoted {broken.name}" in resources(survivor), within_s=10, every_s=1)


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_standby_is_started_although_its_start_failed_during_a_refresh(lab: Lab) -> None:
    """Pacemaker then has a fail count but no history of the resource, so it probes the host and leaves it stopped."""
    _, standby = active_and_standby(lab)
    standby.run(["attrd_updater", f"--name=fail-count-{DATABASES}#start_0", "--update=INFINITY"]).checked()
    eventually_sync(lambda: "Stopped" in resources(standby), within_s=10, every_s=0.5)
    # No command has Pacemaker 3 probe a host and keep its fail count.
    standby.run(["env", f"OCF_RESKEY_CRM_meta_on_node={standby.name}", str(OCF_AGENT), "monitor"])
    eventually_sync(lambda: f"Unpromoted {standby.name}" in resources(standby), within_s=10, every_s=1)


@pytest.mark.topology(Topology.of(THREE_HOSTS))
def test_takeover_delay_runs_while_pacemaker_is_slow_to_schedule_the_promotion(lab: Lab) -> None:
    first = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
    survivors = [node for name, node in lab.nodes.items() if name != first]
    assert survivors[0].run(["crm_attribute", "--name=transition-delay", "--update=3s"]).ok
    scheduled = re.compile(f"Promot(ing|ed) ({'|'.join(node.name for node in survivors)})")
    off_s = time.monotonic()
    PowerOff(lab=lab, node=first, limit_s=120).inject()
    scheduled_s = time_of(lambda: scheduled.search(resources(survivors[0])))
    promoted_s = time_of(lambda: any(Host(node).path(ACTIVE).exists() for node in survivors))
    assert off_s + DETECTION_S + TAKEOVER_DELAY_S < promoted_s < scheduled_s + TAKEOVER_DELAY_S - 1


@pytest.mark.topology(Topology.of(THREE_HOSTS))
def test_takeover_delay_does_not_run_without_a_quorum(lab: Lab) -> None:
    """The test takes Pacemaker's part. As after a late vote of a witness, the quorum returns without a new ring."""
    first = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
    other, survivor = (node for name, node in lab.nodes.items() if name != first)
    assert survivor.run(["crm_attribute", "--name=maintenance-mode", "--update=true"]).ok
    for name in (first, other.name):
        PowerOff(lab=lab, node=name, limit_s=120).inject()
    lost_s = time_of(lambda: survivor.run(["crm_node", "--quorum"]).stdout.strip() == "0")
    quorate_s = time_of(lambda: time.monotonic() - lost_s > TAKEOVER_DELAY_S)
    assert survivor.run(["corosync-quorumtool", "-e", "1"]).ok
    assert survivor.run(["env", f"OCF_RESKEY_CRM_meta_on_node={survivor.name}", str(OCF_AGENT), "promote"]).ok
    assert time.monotonic() - quorate_s > TAKEOVER_DELAY_S


def time_of(condition: Callable[[], object]) -> float:
    """Wait for a condition, and return the time at which it was first seen."""
    eventually_sync(condition, within_s=60, every_s=0.1)
    return time.monotonic()


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_host_that_demotes_itself_while_pacemaker_is_busy_for_over_a_minute_is_replaced(lab: Lab) -> None:
    node = lab.nodes[eventually_sync(lambda: active(lab), within_s=60, every_s=1)]
    assert node.run(["cibadmin", "--create", "--scope", "resources", "--xml-text", SLOW_RESOURCE]).ok
    eventually_sync(lambda: "Starting" in resources(node), within_s=30, every_s=0.5)
    assert node.run(["nft", "flush", "set", "inet", "ovenbird_lease", "held"]).ok
    eventually_sync(lambda: not Host(node).path(ACTIVE).exists(), within_s=10)
    successor = lab.nodes[eventually_sync(lambda: active(lab), within_s=120, every_s=1)]
    eventually_sync(lambda: lab.spec.address in Host(successor).local_addresses(), within_s=10)


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_pacemaker_does_not_stall_when_a_replaced_host_thaws(lab: Lab) -> None:
    """Whichever host wins the elections, in one of three rounds another DC has started the thawed host's monitor."""

    def freeze_until_replaced(former: Node, successor: Node) -> None:
        fault = StandStill(lab=lab, node=former.name, limit_s=120)
        fault.inject()
        eventually_sync(lambda: f"Started {successor.name}" in resources(successor), within_s=30, every_s=0.5)
        lease = ["nft", "get", "element", "inet", "ovenbird_lease", "held", "{ tcp }"]
        eventually_sync(lambda: not former.run(lease).ok, within_s=10, every_s=0.5)
        term = successor.path(str(Layout().term_file)).read_text().split()[0]
        fault.heal()
        settled = (f"Unpromoted {former.name}", f"Promoted {successor.name}", f"Started {successor.name}")
        eventually_sync(lambda: all(map(resources(successor).count, settled)), within_s=15, every_s=1)
        assert successor.path(str(Layout().term_file)).read_text().split()[0] == term, "the successor was demoted"

    for _ in range(FAILOVERS):
        first = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
        with monitor_writes([Host(node) for node in lab.nodes.values()], lab.spec.address) as seen:
            freeze_until_replaced(lab.nodes[first], next(node for name, node in lab.nodes.items() if name != first))
        assert (seen.overlaps(), seen.vip_without_databases) == ([], [])


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_host_whose_lease_has_expired_does_not_get_the_virtual_ip_again(lab: Lab) -> None:
    """On a slow host, Pacemaker may check the address before the databases. A short interval forces that order."""
    hosts = [Host(node) for node in lab.nodes.values()]
    node = lab.nodes[eventually_sync(lambda: active(lab), within_s=60, every_s=1)]
    check = '<op id="often" name="monitor" interval="200ms" timeout="20s"/>'
    resource = f'<primitive id="{ADDRESS}"><operations>{check}</operations></primitive>'
    node.run(["cibadmin", "--modify", "--allow-create", "--scope", "resources", "--xml-text", resource]).checked()

    def expire(former: Node) -> None:
        with monitor_writes(hosts, lab.spec.address) as seen:
            eventually_sync(lambda: len(seen.taken) > 20, within_s=20)
            assert former.run(["nft", "flush", "set", "inet", "ovenbird_lease", "held"]).ok
            eventually_sync(lambda: not Host(former).path(ACTIVE).exists(), within_s=10)
            eventually_sync(lambda: active(lab), within_s=60, every_s=1)
        assert (seen.overlaps(), seen.vip_without_databases) == ([], [])

    for _ in range(FAILOVERS):
        expire(lab.nodes[eventually_sync(lambda: active(lab), within_s=60, every_s=1)])


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_one_host_stays_active_after_a_split_brain_and_the_other_replicates_it(lab: Lab) -> None:
    hosts = [Host(node) for node in lab.nodes.values()]
    fault = Partition(lab=lab, nodes=(eventually_sync(lambda: active(lab), within_s=60, every_s=1),), limit_s=120)
    fault.inject()
    eventually_sync(lambda: all(host.path(ACTIVE).exists() for host in hosts), within_s=20)
    fault.heal()
    eventually_sync(lambda: not all(host.path(ACTIVE).exists() for host in hosts), within_s=20)
    kept = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
    records = [host.path("/var/lib/ovenbird/term") for host in hosts]
    eventually_sync(lambda: all(one.read_text().split()[1:] == [kept, *lab.nodes] for one in records), within_s=20)


def replicate_a_change_and_revert(lab: Lab, reverted: Node, standby: Node, disk: Path) -> None:
    """Declare the network `late`, which only the standby has afterwards. The standby is off before and after."""
    network = "{kind: Network, name: late, spec: {cidr: 10.7.0.0/24}}"
    eventually_sync(lambda: reverted.run(["ovenbird", "apply", "-f", "-"], stdin=network).ok, within_s=30, every_s=1)
    lab.power_on(standby.name)
    eventually_sync(lambda: active(lab) == reverted.name, within_s=60, every_s=1)
    replica = standby.path(str(Layout().database_file(Database.OVENBIRD)))
    eventually_sync(lambda: "10.7.0.0/24" in replica.read_text(), within_s=10)
    lab.power_off(standby.name)
    snapshot.boot(lab, reverted.name, disk)


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_active_host_reverted_to_an_earlier_term_does_not_overwrite_the_standby(lab: Lab, tmp_path: Path) -> None:
    standby, reverted = active_and_standby(lab)
    snapshot.take(lab, reverted.name, tmp_path / "disk")
    eventually_sync(lambda: active(lab) == standby.name, within_s=60, every_s=1)
    lab.power_off(standby.name)
    replicate_a_change_and_revert(lab, reverted, standby, tmp_path / "disk")
    lab.power_on(standby.name)
    eventually_sync(lambda: active(lab) == standby.name, within_s=60, every_s=1)
    assert reverted.run(["ovenbird", "get", "network", "late"]).ok


def revert_while_alone(lab: Lab, disk: Path, *, reboots: int) -> tuple[Node, Node]:
    """Revert a host to a term without a successor, let it become active again, and then start the standby."""
    reverted, standby = active_and_standby(lab)
    lab.power_off(standby.name)
    record = reverted.path(str(Layout().term_file))
    eventually_sync(lambda: record.read_text().split()[1:] == [reverted.name] * 2, within_s=60)
    snapshot.take(lab, reverted.name, disk)
    for _ in range(reboots):  # each boot starts a term
        eventually_sync(Host(reverted).path(ACTIVE).exists, within_s=60)
        lab.power_off(reverted.name)
        lab.power_on(reverted.name)
    replicate_a_change_and_revert(lab, reverted, standby, disk)
    eventually_sync(Host(reverted).path(ACTIVE).exists, within_s=60)
    lab.power_on(standby.name)
    return reverted, standby


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_reverted_host_that_started_alone_steps_down_for_a_standby_with_a_later_term(lab: Lab, tmp_path: Path) -> None:
    reverted, standby = revert_while_alone(lab, tmp_path / "disk", reboots=2)
    eventually_sync(lambda: active(lab) == standby.name, within_s=60, every_s=1)
    assert reverted.run(["ovenbird", "get", "network", "late"]).ok


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_standby_reports_the_changes_that_a_reverted_host_of_the_same_term_lacks(lab: Lab, tmp_path: Path) -> None:
    reverted, standby = revert_while_alone(lab, tmp_path / "disk", reboots=1)
    eventually_sync(lambda: losses(reverted) or active(lab) == standby.name, within_s=60, every_s=1)
    if not losses(reverted):  # Pacemaker 3 can demote it for the standby's newer CIB, and the newer copy then wins
        assert reverted.run(["ovenbird", "get", "network", "late"]).ok
        return
    (loss,) = losses(reverted)
    assert (loss["host"], loss["summary"]) == (standby.name, "ovenbird has lost 1 acknowledged change: Network/late")
    assert "10.7.0.0/24" in standby.path(loss["archive"]).read_text()
    assert "10.7.0.0/24" in standby.run(["ovenbird", "db", "lost", loss["id"]]).stdout


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_former_active_host_is_not_promoted_for_a_score_that_its_agent_has_not_withdrawn_yet(lab: Lab) -> None:
    former, successor = active_and_standby(lab)
    slow_agent = Stop(lab=lab, node=former.name, daemon="agent", limit_s=120)
    slow_agent.inject()
    successor.run(["attrd_updater", f"--name={SCORE}", "--update=500"]).checked()
    network = "{kind: Network, name: late, spec: {cidr: 10.7.0.0/24}}"
    eventually_sync(lambda: Host(successor).path(ACTIVE).exists(), within_s=10)
    eventually_sync(lambda: successor.run(["ovenbird", "apply", "-f", "-"], stdin=network).ok, within_s=20, every_s=1)
    former.run(["attrd_updater", f"--name={SCORE}", "--update=1000"]).checked()
    eventually_sync(lambda: Host(former).path(ACTIVE).exists() or "Failed" in resources(former), within_s=10)
    slow_agent.heal()
    node = lab.nodes[eventually_sync(lambda: active(lab), within_s=60, every_s=1)]
    assert node.run(["ovenbird", "get", "network", "late"]).ok


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_promoted_host_outscores_the_former_one_before_its_agent_has_noticed(lab: Lab) -> None:
    former, successor = active_and_standby(lab)
    with Host(successor).path(str(Layout().term_file.with_suffix(".lock"))).open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # the agent must not be frozen while it holds this lock
        Stop(lab=lab, node=successor.name, daemon="agent", limit_s=120).inject()
    PowerOff(lab=lab, node=former.name).inject()
    eventually_sync(lambda: Host(successor).path(ACTIVE).exists(), within_s=30)
    query = ["crm_attribute", "--query", "--lifetime=reboot", f"--name={SCORE}", "--quiet"]
    eventually_sync(lambda: int(successor.run(query).checked().stdout) > ACTIVE_SCORE, within_s=5)


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_host_announces_the_end_of_its_lease_while_pacemaker_does_not_monitor_it(lab: Lab) -> None:
    """Otherwise a promotion that Pacemaker has begun during a restart of Corosync would wait for it, and fail."""
    former, standby = active_and_standby(lab)
    query = ["attrd_updater", "--name=ovenbird-databases-role", "--query", f"--node={former.name}"]
    assert 'value="acts"' in standby.run(query).stdout
    former.run(["sh", "-c", "kill -STOP $(pidof pacemaker-execd)"]).checked()
    former.run(["nft", "delete element inet ovenbird_lease held { tcp }"]).checked()
    eventually_sync(lambda: 'value="free"' in standby.run(query).stdout, within_s=4)
    assert Host(former).path(ACTIVE).exists(), "it has not waited for the monitor"


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_host_without_a_lease_starts_no_later_term(lab: Lab) -> None:
    """The test takes the part of a standby that has replicated a later term, whose active host has failed."""
    former, standby = active_and_standby(lab)
    record = Host(former).path("/var/lib/ovenbird/term")
    before = record.read_text()
    former.run(["crm_attribute", "--name=maintenance-mode", "--update=true"]).checked()
    Stop(lab=lab, node=standby.name, daemon="agent", limit_s=60).inject()
    former.run(["sh", "-c", "kill -STOP $(cat /run/ovenbird/databases-guard.pid)"]).checked()
    renewed = Host(former).path(str(Layout().databases_renewed))
    eventually_sync(
        lambda: time.clock_gettime(time.CLOCK_BOOTTIME) > int(renewed.read_text()) + LEASE_S + 1, within_s=10
    )
    standing = ["attrd_updater", f"--name={STANDING}"]
    standby.run([*standing, f"--update=- 99 c3 c3 {standby.name}", "--private"]).checked()
    eventually_sync(lambda: " 99 " in former.run([*standing, "--query", "--all"]).stdout, within_s=10)
    # The agent restores its own attribute at the end of a check, in which it has read the standby's.
    former.run([*standing, "--update=lost", "--private"]).checked()
    eventually_sync(lambda: "lost" not in former.run([*standing, "--query"]).stdout, within_s=20)
    assert record.read_text() == before


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_only_host_is_promoted_again_before_its_failure_expires(lab: Lab) -> None:
    node, standby = active_and_standby(lab)
    PowerOff(lab=lab, node=standby.name, limit_s=300).inject()
    eventually_sync(lambda: standby.name not in Host(node).path("/var/lib/ovenbird/term").read_text(), within_s=60)
    assert node.run(["nft", "flush", "set", "inet", "ovenbird_lease", "held"]).ok
    eventually_sync(lambda: not Host(node).path(ACTIVE).exists(), within_s=10)
    eventually_sync(Host(node).path(ACTIVE).exists, within_s=8)


@pytest.mark.topology(Topology.of(TWO_HOSTS))
def test_hosts_can_be_promoted_again_after_pacemaker_has_lost_their_attributes(lab: Lab) -> None:
    """A peer deletes them from the CIB after a loss of membership, even if the host is already back."""
    node = lab.nodes[eventually_sync(lambda: active(lab), within_s=60, every_s=1)]

    def is_restored() -> bool:
        scores = node.run(["cibadmin", "--query", "--scope", "status"]).stdout.count(f'name="{SCORE}"')
        return scores == 2 and " Promoted " in resources(node) and bool(active(lab))

    eventually_sync(is_restored, within_s=30, every_s=1)
    assert node.run(["cibadmin", "--delete-all", "--force", "--xpath", "//transient_attributes"]).ok
    eventually_sync(is_restored, within_s=60, every_s=1)
    standing = ["attrd_updater", f"--name={STANDING}"]
    assert node.run([*standing, "--update=lost", "--private"]).ok
    eventually_sync(lambda: is_restored() and "lost" not in node.run([*standing, "--query"]).stdout, within_s=30)


def resources(node: Node) -> str:
    """Return Pacemaker's status, with each instance of a clone on its own line."""
    return " ".join(node.run(["crm_mon", "--one-shot", "--show-detail", "--pending"]).stdout.split())


def gateway(api: Client) -> str:
    return next((router["active"] for router in api.get("/v1/gateways")["routers"]), "")


def failover(api: Client, lost: str) -> dict[str, Any] | None:
    """Return the history's record of a failover, once it has an estimate."""
    try:
        changes = api.get("/v1/gateways/history")["changes"]
    except OvenbirdError:  # the controller is not active yet
        return None
    return next((each for each in changes if each["from"] == lost and each["outage_ms"] is not None), None)


EVENTS: dict[str, tuple[Callable[[Lab, str], Fault], float]] = {
    "moved": (lambda lab, node: MoveLeader(lab=lab, node=node, limit_s=60), 5),
    "frozen": (lambda lab, node: StandStill(lab=lab, node=node, limit_s=60), 10),
    "off": (lambda lab, node: PowerOff(lab=lab, node=node, limit_s=60), 15),
    "partitioned": (lambda lab, node: Partition(lab=lab, nodes=(node,), limit_s=60), 20),
    "without Corosync": (lambda lab, node: Kill(lab=lab, node=node, daemon="corosync"), 10),
}
"""The faults to inject into the active host, and their durations."""


@pytest.mark.topology(Topology.of(THREE_HOSTS))
def test_no_split_brain_and_the_vip_follows_the_active_databases(lab: Lab) -> None:
    hosts = [Host(node) for node in lab.nodes.values()]
    for number in range(FAILOVERS):
        event = list(EVENTS)[number % len(EVENTS)]
        before = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
        make, hold_s = EVENTS[event]
        with monitor_writes(hosts, lab.spec.address) as seen:
            eventually_sync(lambda: seen.taken, within_s=20)
            fault = make(lab, before)
            fault.inject()
            began_s = time.monotonic()
            eventually_sync(lambda: time.monotonic() - began_s > hold_s, within_s=hold_s)  # noqa: B023
            fault.heal()
            after = eventually_sync(lambda: active(lab), within_s=60, every_s=1)
            eventually_sync(lambda: seen.write_periods()[-1][0] == after, within_s=20)  # noqa: B023
        print(f"{before} {event}: {after} is active, write outage {seen.longest_wait_s():.1f} s")  # noqa: T201
        assert not seen.overlaps(), (event, seen.overlaps())
        assert not seen.vip_without_databases, (event, seen.vip_without_databases)
