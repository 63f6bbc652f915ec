"""With active-backup databases, a single fault loses nothing that Ovenbird has acknowledged."""

import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.lab.databases.pacemaker_support import active, active_and_standby, losses
from tests.lab.labs import Topology, or_skip
from tests.waiting import eventually_sync, stays_true

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird_lab.lab.faults import DatabaseDamage, DiskFull, Kill, Partition, PowerOff, Rate, Stop
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

PAIR = """
databases: active-backup
nodes:
  - {name: c1, roles: [central]}
  - {name: c2, roles: [central]}
"""
pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(900),
    pytest.mark.skipif(shutil.which("pacemakerd") is None, reason="Pacemaker is not installed"),
    pytest.mark.destructive,
    pytest.mark.topology(Topology.of(PAIR)),
]
ADD_SWITCHES = """
for n in $(seq 3000); do
    [ ! -e /run/enough ] || break
    ovn-nbctl --timeout=2 --db=unix:/run/ovn/ovnnb_db.sock ls-add foreign-$n 2> /dev/null && echo foreign-$n
done; true
"""


def declare(node: Node, name: str, ports: int = 0) -> None:
    documents = [f"{{kind: Network, name: {name}, spec: {{cidr: 10.7.0.0/16}}}}"]
    documents += [f"{{kind: Port, name: {name}-{number}, spec: {{network: {name}}}}}" for number in range(ports)]
    node.run(["ovenbird", "apply", "-f", "-"], stdin="\n---\n".join(documents), timeout_s=90).checked()


def is_active(node: Node) -> bool:
    return node.path(str(Layout().databases_active)).exists()


def has_network(node: Node, name: str) -> bool:
    return node.run(["ovenbird", "get", "network", name], timeout_s=30).ok


def await_examination(lab: Lab) -> None:
    def is_done() -> bool:
        records = (file for node in lab.nodes.values() for file in node.path(str(Layout().archive_records)).glob("*"))
        return not any(records)

    eventually_sync(is_done, within_s=20, every_s=0.5)


def test_change_is_on_the_disk_and_on_the_standby_when_it_is_acknowledged(lab: Lab) -> None:
    here, standby = active_and_standby(lab)
    or_skip(DiskFull(lab=lab, node=here.name))  # the nodes have disks of their own
    (image,) = here.directory.rglob("volume.img")
    declare(here, "late")
    assert '"late"' in standby.path(str(Layout().database_file(Database.OVENBIRD))).read_text()
    past_the_cache = ["debugfs", "-c", "-R", "cat /ovenbird/ovenbird.db", str(image)]
    assert b'"late"' in subprocess.run(past_the_cache, capture_output=True, check=True).stdout


@pytest.mark.parametrize("has_agent", [True, False])
def test_standby_that_lacks_an_acknowledged_change_is_not_promoted(lab: Lab, has_agent: bool) -> None:
    here, standby = active_and_standby(lab)
    faults = [Partition(lab=lab, nodes=(standby.name,), peers=(here.name,), plane="control", limit_s=300)]
    faults += [] if has_agent else [Stop(lab=lab, node=standby.name, daemon="agent", limit_s=300)]
    for fault in faults:
        fault.inject()
    declare(here, "late")
    faults.append(PowerOff(lab=lab, node=here.name, limit_s=300))
    faults[-1].inject()
    stays_true(lambda: not is_active(standby), for_s=15)
    for fault in faults:
        fault.heal()
    assert active_and_standby(lab) == (here, standby)
    assert has_network(standby, "late")


def test_failover_keeps_a_revocation_and_lists_the_row_that_another_system_has_lost(lab: Lab) -> None:
    here, standby = active_and_standby(lab)
    for words in ("access add anna --role operate", "access remove anna"):
        here.run(["ovenbird", *words.split()]).checked()
    here.run(["ovn-nbctl", "ls-add", "replicated"]).checked()
    eventually_sync(
        lambda: "replicated" in standby.path(str(Layout().database_file(Database.NB))).read_text(), within_s=5
    )
    cut = Partition(lab=lab, nodes=(standby.name,), peers=(here.name,), plane="control", limit_s=120)
    cut.inject()
    here.run(["ovn-nbctl", "ls-add", "unreplicated"]).checked()
    off = PowerOff(lab=lab, node=here.name, limit_s=120)
    off.inject()
    eventually_sync(lambda: is_active(standby), within_s=20)
    for fault in (cut, off):
        fault.heal()
    (loss,) = eventually_sync(lambda: losses(standby), within_s=60, every_s=1)
    assert "nb has lost 1 acknowledged change: created Logical_Switch unreplicated" in loss["summary"]
    assert "anna" not in standby.run(["ovenbird", "access", "list"]).checked().stdout


def test_change_that_was_still_waiting_for_the_standby_is_listed_as_unacknowledged(lab: Lab) -> None:
    here, standby = active_and_standby(lab)
    declare(here, "early")
    cut = Partition(lab=lab, nodes=(standby.name,), peers=(here.name,), plane="control", limit_s=120)
    off, stored = (
        PowerOff(lab=lab, node=here.name, limit_s=120),
        here.path(str(Layout().database_file(Database.OVENBIRD))),
    )
    cut.inject()
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(declare, here, "waiting")
        eventually_sync(lambda: '"waiting"' in stored.read_text(), within_s=2)
        off.inject()
        assert waiting.exception() is not None
    eventually_sync(lambda: is_active(standby), within_s=20)
    for fault in (cut, off):
        fault.heal()
    (loss,) = eventually_sync(lambda: losses(standby), within_s=60, every_s=1)
    assert loss["summary"] == "ovenbird has lost 1 unacknowledged change: Network/waiting"
    assert (has_network(standby, "early"), has_network(standby, "waiting")) == (True, False)


@pytest.mark.parametrize("kbit_per_s", [None, 20_000, 200])
def test_switchover_loses_nothing_of_any_client(lab: Lab, kbit_per_s: int | None) -> None:
    """With the slowest standby, it may be refused."""
    here, standby = active_and_standby(lab)
    link = {"nodes": (standby.name,), "peers": (here.name,), "plane": "control", "direction": "in"}
    slow = Rate(lab=lab, kbit_per_s=kbit_per_s or 10**6, limit_s=300, **link)
    slow.inject()
    with ThreadPoolExecutor() as pool:
        adding = pool.submit(here.run, ["sh", "-c", ADD_SWITCHES], timeout_s=200)
        declare(here, "late", ports=1000)
        moved = here.run(["ovenbird", "db", "move-leader", here.name], timeout_s=90)
        here.run(["touch", "/run/enough"]).checked()
        switches = adding.result().checked().stdout.split()
    slow.heal()
    node = lab.nodes[eventually_sync(lambda: active(lab), within_s=60, every_s=1)]
    assert moved.ok or kbit_per_s == 200, moved.stderr
    assert node is (standby if moved.ok else here)
    assert has_network(node, "late")
    assert set(switches) <= set(
        node.run(["ovn-nbctl", "--bare", "--columns=name", "list", "Logical_Switch"]).stdout.split()
    )
    assert switches
    await_examination(lab)
    assert losses(node) == []


@pytest.mark.parametrize("how", ["bit-flip", "truncate"])
def test_damaged_file_of_the_active_host_loses_nothing(lab: Lab, how: str) -> None:
    here, standby = active_and_standby(lab)
    declare(here, "early", ports=100)
    declare(here, "late")
    DatabaseDamage(lab=lab, node=here.name, daemon="ovenbird", how=how).inject()
    eventually_sync(lambda: active(lab) == standby.name, within_s=60, every_s=1)
    assert has_network(here, "late")
    await_examination(lab)
    assert losses(standby) == []


def test_deleted_file_of_the_active_host_is_written_again(lab: Lab) -> None:
    here, _ = active_and_standby(lab)
    declare(here, "late")
    DatabaseDamage(lab=lab, node=here.name, daemon="ovenbird", how="delete").inject()
    file = here.path(str(Layout().database_file(Database.OVENBIRD)))
    eventually_sync(lambda: file.exists() and '"late"' in file.read_text(), within_s=10)


def test_only_copy_that_is_damaged_is_served_when_an_operator_says_so(lab: Lab) -> None:
    here, standby = active_and_standby(lab)
    PowerOff(lab=lab, node=standby.name, limit_s=600).inject()
    declare(here, "early", ports=100)
    for number in range(20):
        declare(here, f"late-{number}")
    DatabaseDamage(lab=lab, node=here.name, daemon="ovenbird", how="bit-flip").inject()
    eventually_sync(lambda: "ovenbird is damaged" in here.run(["ovenbird", "status"]).stdout, within_s=30, every_s=1)
    assert "late-19" in here.run(["ovn-nbctl", "ls-list"]).stdout
    eventually_sync(lambda: not is_active(here), within_s=20)
    here.run(["ovenbird", "db", "recover", "--without", standby.name], timeout_s=120).checked()
    (loss,) = eventually_sync(lambda: losses(here), within_s=60, every_s=1)
    assert "late-19" in here.run(["ovenbird", "db", "lost", loss["id"]]).stdout


def test_host_that_was_demoted_without_its_agent_can_be_active_again(lab: Lab) -> None:
    """That happens when its package is removed."""
    here, standby = active_and_standby(lab)
    agent = Kill(lab=lab, node=here.name, daemon="agent", limit_s=300)
    agent.inject()
    here.run(["crm_standby", "--node", here.name, "--update", "on"]).checked()
    eventually_sync(lambda: is_active(standby), within_s=30)
    declare(standby, "meanwhile", ports=20)
    here.run(["crm_standby", "--node", here.name, "--delete"]).checked()
    agent.heal()
    assert active_and_standby(lab) == (standby, here)
    standby.run(["ovenbird", "db", "move-leader", standby.name], timeout_s=90).checked()
    here.run(["ovenbird", "wait", "--timeout", "30"], timeout_s=60).checked()
    assert active_and_standby(lab) == (here, standby)
