"""Neutron's external ports follow their router, and `gateway drain` says whether the host is safe to switch off.

The rows are those that Neutron 2026.1 writes for a VLAN network with a bare-metal machine: the network's HA chassis
group names its router, and has a copy of the router's priorities.
"""

import json
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest
from tests.lab.gateways.foreign_routers_support import apply, run
from tests.lab.gateways.replication_support import FOREIGN, GUEST
from tests.lab.hosts.join_support import asked, ovenbird
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.model.cluster import Database
from ovenbird.model.errors import Degraded, Refused
from ovenbird.model.layout import Layout
from ovenbird.plan.gateways.foreign.states import MAX_OVERWRITES
from ovenbird_lab.drill.connections.site import LAB_FILE, UPSTREAM
from ovenbird_lab.lab.faults import LinkDown, heal
from ovenbird_lab.lab.lab import Lab

TRUNKED = Topology.of(LAB_FILE.replace("outside: [", "outside: [{address: 192.0.2.1/24, vlan: 99}, "))
"""With a VLAN, the upstream host has a switch to which the machine can be connected."""
pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), pytest.mark.topology(TRUNKED)]

ROUTER, OWNERS = "neutron-r", {"g1": (2, ""), "g2": (1, "")}
VACANT = "ovenbird-vacant-g1"
ROWS = f"""
ls-add provider -- lsp-add provider uplink -- lsp-set-type uplink localnet -- lsp-set-addresses uplink unknown
-- lsp-set-options uplink network_name=ext {FOREIGN.format(name=ROUTER, n=71)}
-- lrp-set-gateway-chassis {ROUTER}-gw g1 2 -- lrp-set-gateway-chassis {ROUTER}-gw g2 1
-- lrp-add {ROUTER} lrp-a 0a:00:00:00:80:01 10.201.0.1/24 -- lrp-set-options lrp-a reside-on-redirect-chassis=true
-- lr-nat-add {ROUTER} snat 172.16.0.71 10.201.0.0/24
"""
NETWORK = """
ls-add neutron-{name} -- lsp-add neutron-{name} provnet-{name} "" {vlan} -- lsp-set-type provnet-{name} localnet
-- lsp-set-addresses provnet-{name} unknown -- lsp-set-options provnet-{name} network_name=ext
-- --id=@g1 create HA_Chassis chassis_name=g1 priority={g1} -- --id=@g2 create HA_Chassis chassis_name=g2 priority={g2}
-- --id=@group create HA_Chassis_Group name=neutron-{name} ha_chassis=@g1,@g2
   'external_ids:"neutron:network_id"={name}' 'external_ids:"neutron:router_id"=r'
-- lsp-add neutron-{name} metal-{name} -- lsp-set-type metal-{name} external
-- lsp-set-addresses metal-{name} '0a:00:00:00:81:01 10.{vlan}.0.2'
-- set Logical_Switch_Port metal-{name} ha_chassis_group=@group
"""
INTERFACE = """
lsp-add neutron-a a-router -- lsp-set-type a-router router -- lsp-set-addresses a-router router
-- lsp-set-options a-router router-port=lrp-a
"""
MACHINE = """
ip netns add metal; ip link add metal up type veth peer name eth0 address 0a:00:00:00:81:01 netns metal
ip netns exec metal ethtool -K eth0 tx off; ip -n metal link set eth0 up
ip -n metal address add 10.201.0.2/24 dev eth0; ip -n metal route add default via 10.201.0.1
ovs-vsctl add-port br-trunk metal tag=201
"""
LOCALNET = "-- lsp-add provider {0}-up -- lsp-set-type {0}-up router -- lsp-set-options {0}-up router-port={0}-gw"
STAYING = f"""
lr-add pinned -- set Logical_Router pinned options:chassis=g1
-- lrp-add pinned pinned-gw 0a:00:00:00:82:01 172.16.0.81/24 {LOCALNET.format("pinned")}
-- lr-add single -- lrp-add single single-gw 0a:00:00:00:82:02 172.16.0.82/24 {LOCALNET.format("single")}
-- lrp-set-gateway-chassis single-gw g1 1
-- ls-add rack -- lsp-add rack bridged -- lsp-set-type bridged l2gateway
-- lsp-set-options bridged network_name=ext l2gateway-chassis=g1 -- set Logical_Switch_Port bridged tag=300
"""


@pytest.fixture(scope="module")
def built(shared_lab: Lab) -> Lab:
    """The router, with a guest on n1 and a machine on the VLAN of the network "a"."""
    for rows in (ROWS, NETWORK.format(name="a", vlan=201, g1=2, g2=1), INTERFACE):
        nbctl(shared_lab, rows)
    shared_lab.node("n1").run(["sh", "-ec", GUEST.format(name=ROUTER, n=71)]).checked(subject="the guest")
    shared_lab.outside.run(["sh", "-ec", MACHINE]).checked(subject="the machine")
    return shared_lab


@pytest.fixture
def lab(built: Lab) -> Iterator[Lab]:
    """Ovenbird manages the router, which is on g1 with the owner's priorities before and after the test."""
    manage(built, is_on=True)
    await_on(built, "g1")
    yield built
    heal(built)
    built.up()
    nbctl(built, "--if-exists lr-del pinned -- --if-exists lr-del single -- --if-exists ls-del rack")
    nbctl(built, "--if-exists lsp-del pinned-up -- --if-exists lsp-del single-up -- --if-exists ls-del neutron-b")
    nbctl(built, "--if-exists destroy HA_Chassis_Group neutron-b")
    run(built, "gateway", "undrain", "g1")
    manage(built, is_on=True)
    move = ("gateway", "move", ROUTER, "--to", "g1", "--wait")
    eventually_sync(lambda: ovenbird(built.node("c1"), *move).ok, within_s=60, every_s=1)  # after its hold-down
    eventually_sync(lambda: priorities(built, "neutron-a") == priorities(built) == OWNERS, within_s=10)


def nbctl(lab: Lab, words: str) -> str:
    return lab.node("c1").run(["ovn-nbctl", *shlex.split(words)]).checked(subject=words).stdout


def manage(lab: Lab, *, is_on: bool) -> None:
    cluster = asked(lab.node("c1"), "get", "cluster")["objects"][0]
    apply(lab, "Cluster", cluster["name"], cluster["spec"] | {"manage_foreign_routers": is_on}).checked(subject="apply")

    def has_settled() -> bool:
        answer = json.loads(ovenbird(lab.node("c1"), "gateway", "list", "-o", "json").stdout or "{}")
        good = [one["good"] and not one["unfit"] for one in answer.get("gateways", ())]
        return good == [True, True] and bool(answer["routers"]) == is_on

    eventually_sync(has_settled, within_s=90, every_s=0.5)


def priorities(lab: Lab, group: str = "") -> dict[str, tuple[int, str]]:
    """Return the priority and external IDs of each chassis in a group, or in the router's list."""
    holder = f"HA_Chassis_Group {group} ha_chassis" if group else f"Logical_Router_Port {ROUTER}-gw gateway_chassis"
    members = nbctl(lab, f"get {holder}").strip("[]\n").replace(",", "")
    columns = "--format=csv --data=bare --no-headings --columns=chassis_name,priority,external_ids"
    lines = nbctl(lab, f"{columns} list {'HA_Chassis' if group else 'Gateway_Chassis'} {members}").split()
    return {name: (int(priority), ids) for name, priority, ids in (line.split(",", 2) for line in lines)}


def bound_to(lab: Lab, port: str) -> str:
    sbctl = partial(lab.node("c1").run, timeout_s=10)
    chassis = sbctl(["ovn-sbctl", "--bare", "--columns=chassis", "find", "Port_Binding", f"logical_port={port}"]).stdout
    return chassis.strip() and sbctl(["ovn-sbctl", "get", "Chassis", chassis.strip(), "name"]).stdout.strip()


def await_on(lab: Lab, host: str, *others: str, within_s: float = 30) -> None:
    """Wait until the router and the external ports are bound to a host, and the machine reaches the upstream router."""

    def are_there() -> bool:
        found = {port: bound_to(lab, port) for port in (f"cr-{ROUTER}-gw", "metal-a", *others)}
        assert set(found.values()) == {host}, found
        return True

    eventually_sync(are_there, within_s=within_s, every_s=0.3)
    lab.outside.workload("metal").run(["ping", "-n", "-c1", "-w10", "-i0.2", UPSTREAM]).checked(subject="the machine")


def rewrite(lab: Lab, group: str, wanted: dict[str, int]) -> None:
    """Wait until the drained g1 is out of a group. Then synchronize it like Neutron, which deletes unknown chassis."""
    eventually_sync(lambda: VACANT in priorities(lab, group), within_s=10)
    rows = (f"ha-chassis-group-add-chassis {group} {host} {priority}" for host, priority in wanted.items())
    nbctl(lab, " -- ".join((f"ha-chassis-group-remove-chassis {group} {VACANT}", *rows)))


def drain(lab: Lab, *options: str) -> tuple[int, dict[str, Any]]:
    done = ovenbird(lab.node("c1"), "gateway", "drain", "g1", "-o", "json", *options)
    return done.status, json.loads(done.stdout)


def staying(answer: dict[str, Any]) -> dict[tuple[str, str], str]:
    return {(one["kind"], one["name"]): one["reason"] for one in answer["dependents"] if not one["moving"]}


def are_groups_edited_too(lab: Lab) -> list[bool]:
    """For each NB transaction in which Ovenbird has edited the router's list, return whether it edited a group."""
    records = lab.node("c1").path(str(Layout().database_file(Database.NB))).read_text().splitlines()
    return ['"HA_Chassis":' in line for line in records if " epoch " in line and '"Gateway_Chassis":' in line]


def test_external_port_follows_a_drain_the_failback_a_move_and_an_uplink_failure(lab: Lab) -> None:
    before = len(are_groups_edited_too(lab))
    run(lab, "gateway", "drain", "g1", "--wait")
    await_on(lab, "g2", within_s=5)
    run(lab, "gateway", "undrain", "g1")
    await_on(lab, "g1", within_s=120)
    assert priorities(lab, "neutron-a") == OWNERS
    for host in ("g2", "g1"):
        run(lab, "gateway", "move", ROUTER, "--to", host, "--wait")
        await_on(lab, host, within_s=5)
    LinkDown(lab=lab, node="g1", interface="eth1").inject()
    await_on(lab, "g2")
    assert are_groups_edited_too(lab)[before:] == 5 * [True]


def test_groups_that_neutron_writes_during_a_drain_follow_the_router_back_when_the_setting_goes_off(lab: Lab) -> None:
    run(lab, "gateway", "drain", "g1", "--wait")
    written = {host: priority for host, (priority, _) in priorities(lab).items()}
    nbctl(lab, NETWORK.format(name="b", vlan=202, **written))
    rewrite(lab, "neutron-a", written)
    rewrite(lab, "neutron-a", {"g1": 2, "g2": 1})
    eventually_sync(lambda: all(VACANT in priorities(lab, f"neutron-{name}") for name in "ab"), within_s=10)
    await_on(lab, "g2", "metal-b")

    manage(lab, is_on=False)
    await_on(lab, "g1", "metal-b", within_s=60)
    assert priorities(lab, "neutron-a") == priorities(lab, "neutron-b") == priorities(lab) == OWNERS


def test_disputed_group_is_reported_and_an_unlinked_one_is_restored(lab: Lab) -> None:
    nbctl(lab, NETWORK.format(name="b", vlan=202, g1=2, g2=1))
    run(lab, "gateway", "drain", "g1", "--wait")
    for _ in range(MAX_OVERWRITES):
        await_on(lab, "g2", "metal-b")
        rewrite(lab, "neutron-b", {"g1": 2, "g2": 1})
    eventually_sync(lambda: "group neutron-b" in ovenbird(lab.node("c1"), "status").stdout, within_s=20, every_s=0.5)
    eventually_sync(lambda: bound_to(lab, "metal-b") == "g1", within_s=10)
    await_on(lab, "g2")
    status, answer = drain(lab, "--require-safe")
    assert (status, [name for _, name in staying(answer)]) == (Degraded.exit_status, ["metal-b"])

    nbctl(lab, """remove HA_Chassis_Group neutron-b external_ids '"neutron:router_id"'""")
    eventually_sync(lambda: priorities(lab, "neutron-b") == OWNERS, within_s=10)


def test_host_that_is_called_safe_is_switched_off_without_loss(lab: Lab) -> None:
    status, answer = drain(lab, "--require-safe", "--dry-run")
    assert (status, answer["safe_to_switch_off"], bound_to(lab, "metal-a")) == (0, True, "g1")
    status, answer = drain(lab)
    assert (status, answer["safe_to_switch_off"], staying(answer)) == (0, False, {})
    assert "g1 is safe to switch off" in run(lab, "gateway", "drain", "g1", "--require-safe").stderr
    ping = ["ping", "-nq", "-c300", "-i0.02", UPSTREAM]
    senders = (lab.outside.workload("metal"), lab.node("n1").workload(ROUTER))
    with ThreadPoolExecutor() as pool:
        results = pool.map(lambda sender: sender.run(ping, timeout_s=30).stdout, senders)
        lab.power_off("g1")
        assert [result for result in results if " 0% packet loss" not in result] == []


@pytest.mark.parametrize(("lost", "left"), [("g1", "g2"), ("g2", "g1")])
def test_external_port_outlasts_the_power_loss_of_either_of_two_gateways(lab: Lab, lost: str, left: str) -> None:
    lab.power_off(lost)
    eventually_sync(lambda: lost not in priorities(lab, "neutron-a"), within_s=20)
    await_on(lab, left)

    def rows_in_sb() -> str:
        nbctl(lab, "--wait=sb sync")
        return lab.node("c1").run(["ovn-sbctl", "--columns=_uuid", "list", "HA_Chassis"]).checked().stdout

    eventually_sync(lambda: rows_in_sb() == rows_in_sb(), within_s=10)  # ovn-northd comes to rest


def test_drain_names_all_that_stays_and_fails_only_with_the_flag(lab: Lab) -> None:
    nbctl(lab, STAYING)
    nbctl(lab, NETWORK.format(name="b", vlan=202, g1=2, g2=1).replace("""'external_ids:"neutron:router_id"=r'""", ""))
    await_on(lab, "g1", "metal-b", "bridged", "pinned-gw", "cr-single-gw")
    eventually_sync(lambda: drain(lab, "--dry-run")[0] == Refused.exit_status, within_s=10)
    assert "give single a second gateway" in drain(lab)[1]["error"]["hint"]

    status, answer = drain(lab, "--force", "--wait")
    expected = {("foreign_router", "pinned"), ("foreign_router", "single")}
    expected |= {("external_port", "metal-b"), ("external_port", "bridged")}
    assert (status, answer["safe_to_switch_off"], staying(answer).keys()) == (0, False, expected)
    assert "options:chassis" in staying(answer)["foreign_router", "pinned"]
    status, answer = drain(lab, "--force", "--require-safe")
    assert (status, answer["error"]["code"], staying(answer).keys()) == (Degraded.exit_status, "not_safe", expected)
    text = ovenbird(lab.node("c1"), "gateway", "drain", "g1", "--force", "--require-safe")
    assert (text.status, [name for _, name in expected if name not in text.stderr]) == (Degraded.exit_status, [])

    standby = json.loads(run(lab, "gateway", "drain", "g2", "--force", "--dry-run", "-o", "json").stdout)
    assert "only BFD peer" in staying(standby)["external_port", "metal-b"]

    nbctl(lab, "lr-del pinned -- lr-del single")
    eventually_sync(lambda: len(staying(drain(lab, "--force")[1])) == 2, within_s=10)
    for words in (("upgrade", "host", "g1", "--dry-run"), ("check", "--without", "g1")):
        assert "bridged, metal-b" in ovenbird(lab.node("c1"), *words).stdout
    removal = ovenbird(lab.node("c1"), "host", "remove", "g1", "--dry-run")
    assert (removal.status, "bridged, metal-b" in removal.stderr) == (Refused.exit_status, True)


def test_host_is_not_safe_while_it_is_the_only_bfd_peer_of_the_other_gateway(lab: Lab) -> None:
    guest = partial(lab.node("n1").run, timeout_s=10)
    guest(["ovs-vsctl", "remove", "Interface", ROUTER, "external_ids", "iface-id"]).checked()
    try:
        eventually_sync(lambda: staying(drain(lab, "--dry-run")[1]), within_s=20)
        status, answer = drain(lab, "--require-safe")
        assert (status, [name for _, name in staying(answer)]) == (Degraded.exit_status, [ROUTER])
        assert "BFD" in run(lab, "upgrade", "host", "g1", "--dry-run").stdout
        lab.power_off("g1")
        eventually_sync(lambda: VACANT in priorities(lab), within_s=40, every_s=0.5)
        await_on(lab, "g2")
    finally:
        guest(["ovs-vsctl", "set", "Interface", ROUTER, f"external_ids:iface-id={ROUTER}-vm"]).checked()
