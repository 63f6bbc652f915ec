"""Routers with the rows of Neutron (Gateway_Chassis) and of Incus (HA_Chassis) fail over like declared ones.

They are written through a client's certificate, from a host that is not central. The gateways' chassis names differ
from their host names. tests/hosts has the same with the real Neutron and Incus.
"""

import json
import shlex
import shutil
from collections.abc import Iterator

import pytest
from tests.lab.gateways.foreign_routers_support import apply, await_healthy, nbctl, run
from tests.lab.hosts.join_support import asked, enter, ovenbird, token
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import LinkDown, PowerOff
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import start_agent
from ovenbird_lab.lab.process import Completed

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(300),
    pytest.mark.topology(Topology.sized(central=1, gateways=2, computes=0, agents=False)),
]

CHASSIS = {"g1": "6f1c7a52-8d0e-4c57-9a3b-2e5d41f0c9b1", "g2": "0b9e33d4-17aa-4e08-b6c2-7c88d2a6f3e5"}
ADDRESSES = {"neutron-1234": "172.16.0.71", "incus-net1-lr": "172.16.0.72"}
OWNERS = {CHASSIS["g1"]: 20, CHASSIS["g2"]: 10}
KEYS = "/run/client"
ROUTER = """
-- lr-add {name} -- lrp-add {name} {name}-gw 0a:00:00:00:77:{byte} 172.16.0.{byte}/24
-- lsp-add outside {name}-peer -- lsp-set-type {name}-peer router -- lsp-set-addresses {name}-peer router
-- lsp-set-options {name}-peer router-port={name}-gw
"""
ROWS = f"""
ls-add outside -- lsp-add outside uplink -- lsp-set-type uplink localnet -- lsp-set-addresses uplink unknown
-- lsp-set-options uplink network_name=UPLINK
{ROUTER.format(name="neutron-1234", byte=71)} {ROUTER.format(name="incus-net1-lr", byte=72)}
-- set Logical_Router neutron-1234 'external_ids:"neutron:router_name"=edge'
-- lrp-set-gateway-chassis neutron-1234-gw {CHASSIS["g1"]} 20
-- lrp-set-gateway-chassis neutron-1234-gw {CHASSIS["g2"]} 10
-- --id=@first create HA_Chassis chassis_name='"{CHASSIS["g1"]}"' priority=20
-- --id=@second create HA_Chassis chassis_name='"{CHASSIS["g2"]}"' priority=10
-- --id=@group create HA_Chassis_Group name=incus-net1 ha_chassis=@first,@second
-- set Logical_Router_Port incus-net1-lr-gw ha_chassis_group=@group
"""


@pytest.fixture(scope="module")
def lab(shared_lab: Lab) -> Lab:
    """The cluster with a client, whose files are on both gateways, and with that client's routers."""
    lab = shared_lab
    enter(lab.node("c1"), "init", "--roles", "central")
    eventually_sync(lambda: ovenbird(lab.node("c1"), "get", "hosts").ok, within_s=30)
    for host, chassis in CHASSIS.items():
        options = ("--roles", "gateway,compute", "--uplink", "UPLINK=eth1", "--chassis", chassis)
        enter(lab.node(host), "join", token(lab, host), *options)
    await_healthy(lab)
    run(lab, "client", "add", "cms", "--from", lab.node("g2").address, "--directory", KEYS)
    for host in CHASSIS:
        shutil.copytree(lab.node("c1").path(KEYS), lab.node(host).path(KEYS))
    as_client(lab, "g2", *shlex.split(ROWS)).checked(subject="the client")
    await_active(lab, "g1")
    return lab


@pytest.fixture
def managing(lab: Lab) -> Iterator[None]:
    """Ovenbird manages the routers during the test. Afterwards, their rows are the owners' again."""
    manage(lab, is_on=True)
    await_healthy(lab)
    yield
    manage(lab, is_on=False)
    set_priority_of_g1(lab, OWNERS[CHASSIS["g1"]])
    await_active(lab, "g1", within_s=60)
    eventually_sync(lambda: are_as_the_owners_wrote_them(lab), within_s=10)
    await_healthy(lab)


def as_client(lab: Lab, host: str, *words: str, database: str = "nb") -> Completed:
    """Run ovn-nbctl or ovn-sbctl with the client's files."""
    remote = f"--db=ssl:{lab.node('c1').address}:{6651 if database == 'nb' else 6652}"
    keys = ("-p", f"{KEYS}/key.pem", "-c", f"{KEYS}/cert.pem", "-C", f"{KEYS}/ca.pem")
    return lab.node(host).run([f"ovn-{database}ctl", "--timeout=3", remote, *keys, *words], timeout_s=10)


def rows(lab: Lab) -> list[tuple[str, int, str]]:
    """Return the chassis name, priority and external IDs of the rows of both lists."""
    columns = "--columns=chassis_name,priority,external_ids"
    words = ("--format=csv", "--data=bare", "--no-headings", columns, "list", "Gateway_Chassis")
    lines = nbctl(lab, *words, "--", columns, "list", "HA_Chassis").split()
    return sorted((name, int(priority), ids) for name, priority, ids in (line.split(",", 2) for line in lines))


def are_as_the_owners_wrote_them(lab: Lab, owners: dict[str, int] = OWNERS) -> bool:
    return rows(lab) == sorted(2 * [(name, priority, "") for name, priority in owners.items()])


def await_active(lab: Lab, host: str, *, within_s: float = 30) -> None:
    """Wait until both routers are active on a host and answer the upstream router."""

    def active() -> list[str]:
        return [one["active"] for one in asked(lab.node("c1"), "gateway", "list")["foreign_routers"]]

    eventually_sync(lambda: active() == [host, host], within_s=within_s, every_s=0.3)
    for address in ADDRESSES.values():
        lab.outside.run(["ping", "-n", "-c1", "-w10", "-i0.2", address], timeout_s=15).checked(subject=address)


def manage(lab: Lab, *, is_on: bool) -> None:
    cluster = asked(lab.node("c1"), "get", "cluster")["objects"][0]
    apply(lab, "Cluster", cluster["name"], cluster["spec"] | {"manage_foreign_routers": is_on}).checked(subject="apply")
    eventually_sync(lambda: managed(lab) == (sorted(ADDRESSES) if is_on else []), within_s=60, every_s=0.5)


def set_priority_of_g1(lab: Lab, priority: int) -> None:
    """Rewrite both lists, as their owners do."""
    ends = (CHASSIS["g1"], str(priority))
    words = (
        "lrp-set-gateway-chassis",
        "neutron-1234-gw",
        *ends,
        "--",
        "ha-chassis-group-add-chassis",
        "incus-net1",
        *ends,
    )
    eventually_sync(lambda: as_client(lab, "g2", *words).ok, within_s=10)  # the agents may be restarting


def managed(lab: Lab) -> list[str]:
    answer = json.loads(ovenbird(lab.node("c1"), "gateway", "list", "-o", "json").stdout or "{}")
    return sorted(one["name"] for one in answer.get("routers", ()))


@pytest.mark.ci
def test_client_writes_to_nb_only_from_its_addresses(lab: Lab) -> None:
    assert as_client(lab, "g2", "show").ok
    assert not as_client(lab, "g1", "show").ok
    assert not as_client(lab, "g2", "show", database="sb").ok

    run(lab, "client", "set", "cms", "--access", "nb,sb")
    annotate = ("set", "Chassis_Private", CHASSIS["g1"], "external_ids:agent=alive")
    as_client(lab, "g2", *annotate, database="sb").checked(subject="SB")


def test_drain_names_the_routers_that_stay_without_the_setting(lab: Lab) -> None:
    warning = run(lab, "gateway", "drain", "g1", "--wait").stderr
    assert "still active on g1" in warning
    assert are_as_the_owners_wrote_them(lab)
    assert "foreign_router.unmanaged" in ovenbird(lab.node("c1"), "check", "-o", "json").stdout
    run(lab, "gateway", "undrain", "g1")


def test_describe_and_trace_accept_the_names_that_the_owner_uses(lab: Lab) -> None:
    assert "neutron-1234-gw" in run(lab, "describe", "router", "edge").stdout
    traced = ovenbird(lab.node("c1"), "trace", "172.16.0.254", "172.16.0.71", "-o", "json")
    assert "edge" in str(json.loads(traced.stdout)["hops"]), traced.stdout


def test_backup_has_the_rows_of_the_owners(lab: Lab) -> None:
    run(lab, "backup", "create", "/run/backup.tar.gz")
    preview = run(lab, "backup", "restore", "/run/backup.tar.gz", "--dry-run").stderr
    assert "rows of other systems: 13 unchanged" in preview


def test_host_fields_reach_the_chassis_and_its_name_cannot_be_changed(lab: Lab) -> None:
    lab.node("g2").run(["ovs-vsctl", "add-br", "br-own", "--", "set", "Bridge", "br-own", "datapath_type=netdev"])
    spec = asked(lab.node("c1"), "get", "host", "g2")["spec"] | {
        "hostname": "g2.example.org",
        "bridges": {"UPLINK": "br-ex"},
        "bridge_mappings": {"physnet_1": "br-own"},
        "cms_options": ["enable-chassis-as-extport-host"],
    }
    assert not apply(lab, "Host", "g2", spec | {"chassis": "other"}).ok
    apply(lab, "Host", "g2", spec).checked(subject="apply")
    wanted = ("g2.example.org", "UPLINK:br-ex", "physnet_1:br-own", "as-extport-host", "enable-chassis-as-gw")

    def has_settings() -> bool:
        row = ovenbird(lab.node("c1"), "db", "exec", "ovn-sbctl", "list", "Chassis", CHASSIS["g2"]).stdout
        assert all(each in row for each in wanted), row
        return True

    eventually_sync(has_settings, within_s=30, every_s=0.5)
    assert lab.node("g2").run(["ovs-vsctl", "port-to-br", "eth1"]).stdout.strip() == "br-ex"
    await_healthy(lab)


@pytest.mark.ci
@pytest.mark.usefixtures("managing")
def test_routers_leave_a_gateway_whose_uplink_is_cut_and_wait_before_they_return(lab: Lab) -> None:
    assert are_as_the_owners_wrote_them(lab)
    fault = LinkDown(lab=lab, node="g1", interface="eth1")
    fault.inject()
    await_active(lab, "g2")
    fault.heal()
    await_healthy(lab)
    await_active(lab, "g2", within_s=1)
    changes = asked(lab.node("c1"), "gateway", "history")["changes"][:2]
    moves = {(one["router"], one["from"], one["to"], one["cause"]) for one in changes}
    assert moves == {(name, "g1", "g2", "unfit") for name in ADDRESSES}
    assert 'router="incus-net1-lr"' in run(lab, "metrics").stdout

    for name in ("edge", "incus-net1-lr"):
        run(lab, "gateway", "move", name, "--to", "g1", "--wait")
    await_active(lab, "g1", within_s=1)
    eventually_sync(lambda: are_as_the_owners_wrote_them(lab), within_s=10)


def test_router_leaves_a_gateway_whose_mapped_bridge_is_missing(lab: Lab) -> None:
    def add_bridge(host: str) -> None:
        words = "ovs-vsctl add-br br-mapped -- set Bridge br-mapped datapath_type=netdev"
        lab.node(host).run(words.split()).checked()

    def active() -> str:
        routers = asked(lab.node("c1"), "gateway", "list")["foreign_routers"]
        return next((router["active"] for router in routers if router["name"] == "mapped-lr"), "")

    add_bridge("g2")
    specs = {host: asked(lab.node("c1"), "get", "host", host)["spec"] for host in CHASSIS}
    for host, spec in specs.items():
        mappings = (spec.get("bridge_mappings") or {}) | {"mapped": "br-mapped"}
        apply(lab, "Host", host, spec | {"bridge_mappings": mappings}).checked(subject="apply")
    manage(lab, is_on=True)
    await_healthy(lab)  # no router needs the bridge yet
    router = ROUTER.format(name="mapped-lr", byte=73).replace("outside", "mapped")
    words = f"""
    ls-add mapped -- lsp-add mapped mapped-up -- lsp-set-type mapped-up localnet -- lsp-set-addresses mapped-up unknown
    -- lsp-set-options mapped-up network_name=mapped {router}
    -- lrp-set-gateway-chassis mapped-lr-gw {CHASSIS["g1"]} 20
    -- lrp-set-gateway-chassis mapped-lr-gw {CHASSIS["g2"]} 10
    """
    nbctl(lab, *words.split())
    try:
        eventually_sync(lambda: "br-mapped does not exist" in ovenbird(lab.node("c1"), "status").stdout, within_s=20)
        eventually_sync(lambda: active() == "g2", within_s=20, every_s=0.5)
    finally:
        nbctl(lab, "lr-del", "mapped-lr", "--", "ls-del", "mapped")
        manage(lab, is_on=False)
    await_healthy(lab)


@pytest.mark.usefixtures("managing")
def test_drain_outlasts_a_write_by_the_owner_whose_new_values_are_restored_afterwards(lab: Lab) -> None:
    assert "still active" not in run(lab, "gateway", "drain", "g1", "--wait").stderr
    await_active(lab, "g2", within_s=1)
    reasons = json.loads(ovenbird(lab.node("c1"), "status", "-o", "json").stdout)["reasons"]
    assert {one["subject"] for one in reasons if one["rule"] == "router.drained_standby"} == set(ADDRESSES)
    set_priority_of_g1(lab, 90)
    eventually_sync(lambda: all(ids for _, _, ids in rows(lab)), within_s=10)
    await_active(lab, "g2")

    manage(lab, is_on=False)
    await_active(lab, "g1", within_s=60)
    eventually_sync(lambda: are_as_the_owners_wrote_them(lab, {**OWNERS, CHASSIS["g1"]: 90}), within_s=10)
    run(lab, "gateway", "undrain", "g1")


@pytest.mark.usefixtures("managing")
def test_survivor_of_two_gateways_takes_over_and_the_other_returns_as_standby(lab: Lab) -> None:
    fault = PowerOff(lab=lab, node="g1")
    fault.inject()
    await_active(lab, "g2")
    # ovn-northd must come to rest although a list names a chassis that does not exist.
    nbctl(lab, "--wait=sb", "sync")
    groups = ("db", "exec", "ovn-sbctl", "--columns=_uuid", "list", "HA_Chassis")
    before = run(lab, *groups).stdout
    nbctl(lab, "--wait=sb", "sync")
    assert run(lab, *groups).stdout == before
    fault.heal()
    start_agent(lab.node("g1"))
    await_healthy(lab)
    # The group that has kept BFD between the two running is deleted a moment later.
    eventually_sync(lambda: sorted(name for name, _, _ in rows(lab)) == sorted(2 * [*CHASSIS.values()]), within_s=5)
    await_active(lab, "g2", within_s=1)


@pytest.mark.destructive
def test_removed_client_is_shut_out(lab: Lab) -> None:
    run(lab, "client", "remove", "cms")
    eventually_sync(lambda: not as_client(lab, "g2", "show").ok, within_s=20)
