"""For generated hosts, an adoption changes exactly what its preview shows, and its rollback restores everything.

ovs-vswitchd runs with its dummy datapath, so it has real bridges, flows and OpenFlow, but no network devices.
"""

# ruff: noqa: F811 - the tests use imported fixtures

import asyncio
import json
import os
import shutil
from contextlib import redirect_stderr
from dataclasses import replace
from io import StringIO
from typing import Any

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st
from tests.daemons.chassis.adoption_support import (
    ROOT,
    Switch,
    output_of,
    switch,  # noqa: F401
)
from tests.waiting import eventually_sync, is_listening

from ovenbird.cli.hosts.adoption import Adopter, finish_adoption
from ovenbird.host.adoption import take_over
from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.host.chassis.startup_gate import FlowBlock, StartupGate
from ovenbird.host.openflow.connection import Connection
from ovenbird.host.switch.database import DATABASE, TABLES, transaction_of, view_of
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.cluster_file import parse_cluster, render_cluster
from ovenbird.ovsdb import Client, Replica
from ovenbird.plan.adoption.inventory import Subject
from ovenbird.plan.adoption.settings import adoption_of
from ovenbird.plan.chassis.switch import Datapath, keeping_flows, parse_mappings, plan_switch, wanted_switch
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.daemons import daemon

pytestmark = pytest.mark.daemons

CENTRAL = Host(name="h1", address="10.0.0.1", roles=frozenset({Role.CENTRAL}))


TEXTS = st.text("ab1 ,:=\"'\\$`{}[]-é\x1b", max_size=6)
TIMERS = st.sampled_from(["0", "200", "5000", "60000", "", "soon"])
PROTOCOLS = st.sampled_from(["[]", "OpenFlow13", "OpenFlow13,OpenFlow15", "OpenFlow10,OpenFlow13"])
OPTIONAL_IDS = st.fixed_dictionaries(
    {},
    optional={
        "hostname": st.sampled_from(["h2", "h2.example.org"]),
        "ovn-bridge": st.just("br-int"),
        "ovn-cms-options": st.sampled_from(["", "availability-zones=a:b", "x=1, availability-zones=east"]),
        "ovn-chassis-mac-mappings": st.sampled_from(
            ["p0:52:54:00:11:22:33", "z:02:00:00:00:00:0a,p1:02:00:00:00:00:0b"]
        ),
        "ovn-monitor-all": st.sampled_from(["true", "false", "True"]),
        "ovn-remote-probe-interval": TIMERS,
        "ovn-ofctrl-wait-before-clear": TIMERS,
        "ovn-openflow-probe-interval": TIMERS,
        "ovn-encap-tos": st.just("inherit"),
        "ovn-transport-zones": TEXTS,
        "unknown": TEXTS,
    },
)


def pairs(column: str, values: dict[str, str]) -> list[str]:
    return [f"{column}:{json.dumps(key)}={json.dumps(value)}" for key, value in values.items()]


@st.composite
def hosts(draw: st.DrawFn) -> list[tuple[str, ...]]:
    """Return the ovs-vsctl commands that configure a chassis."""
    datapath, count = draw(st.sampled_from(["", "system", "netdev"])), draw(st.sampled_from([2, 1, 0]))
    ids = {"system-id": draw(st.sampled_from(["h2", "5d2c"])), "ovn-remote": "ssl:10.0.0.9:6642"}
    ids |= {"ovn-encap-type": "geneve", "ovn-encap-ip": "10.0.0.2", **draw(OPTIONAL_IDS)}
    ids |= {"ovn-bridge-datapath-type": datapath} if draw(st.booleans()) else {}
    ids |= {"ovn-bridge-mappings": ",".join(f"p{n}:br-ex{n}" for n in reversed(range(count)))} if count else {}
    commands = [("set", *ROOT, *pairs("external_ids", ids), "other_config:vlan-limit=0")]
    for bridge in ("br-int", "br-own", *(f"br-ex{n}" for n in range(count))):
        mode = "secure" if bridge == "br-int" else draw(st.sampled_from(["[]", "standalone", "secure"]))
        columns = (f'datapath_type="{datapath}"', f"protocols={draw(PROTOCOLS)}")
        others = pairs("other_config", {"dp-desc": draw(TEXTS), "hwaddr": "02:00:00:00:00:77"})
        commands += [("add-br", bridge), ("set", "Bridge", bridge, *columns, *others)]
        commands.append(("set", "Bridge", bridge, f"fail_mode={mode}"))
        nic, bond = (
            ("add-port", bridge, f"{bridge}-a"),
            ("add-bond", bridge, f"{bridge}-b", f"{bridge}-c", f"{bridge}-d"),
        )
        commands.append(draw(st.sampled_from([nic, (*nic, "trunks=10,20"), (*bond, "bond_mode=active-backup")])))
    if draw(st.booleans()):
        files = (
            f"{column}={json.dumps('/none/' + draw(TEXTS))}" for column in ("private_key", "certificate", "ca_cert")
        )
        extra = (f"bootstrap_ca_cert={json.dumps(draw(st.booleans()))}", *pairs("external_ids", {"a b": draw(TEXTS)}))
        commands += [("--id=@ssl", "create", "SSL", *files, *extra), ("set", *ROOT, "ssl=@ssl")]
    return commands + draw(st.sampled_from([[], [("set-manager", "punix:manager.sock")]]))


async def run_agent(layout: Layout, cluster: Cluster, host: Host, datapath: Datapath) -> None:
    """Write to the switch what the agent writes."""
    async with Client(DATABASE, [layout.ovs_socket]) as client, Replica(client, TABLES) as replica:
        await replica.ready(timeout_s=10)
        wanted, view = keeping_flows(wanted_switch(cluster, host, datapath), host), view_of(replica)
        await client.transact(transaction_of(plan_switch(wanted, view), view))
        others = (lambda: [replace(host, name="h3", address="10.0.0.3")]) if Role.GATEWAY in host.roles else None
        gate = StartupGate(client, replica, layout, Forwarding(), endpoint_ports=dict, other_hosts=others)
        await gate.rearm(daemon.process_of(os.getpid()))


async def greet(switch: Switch, bridge: str) -> None:
    async with Connection(switch.layout.ovs_run / f"{bridge}.mgmt") as connection:
        await connection.execute([])


def adopt(switch: Switch, role: str) -> tuple[Subject, dict[str, str]]:
    """Adopt the host as h2, and return the changes in the preview."""
    shutil.rmtree(switch.layout.adoption, ignore_errors=True)
    adopter = Adopter(switch.layout)
    plan = adoption_of(adopter.found, "h2", (role,), {})
    assert plan.problems == ()
    own = Host(name="h2", address="10.0.0.2", roles=frozenset({Role(role)}), uplinks=plan.uplinks, **plan.fields)
    cluster = Cluster(name="site", hosts=(CENTRAL, own), datapath=adopter.found.datapath, tls="/etc/ovenbird/tls")
    with redirect_stderr(StringIO()) as preview:
        adopter.begin(cluster, own, dry_run=False)
    assert "\x1b" not in preview.getvalue()
    assert finish_adoption(switch.layout, dry_run=False)
    stored = parse_cluster(render_cluster(cluster)).cluster
    asyncio.run(run_agent(switch.layout, stored, stored.hosts[1], Datapath(cluster.datapath)))
    switch.vsctl(("set", *ROOT, "other_config:vlan-limit=0"))  # waits for ovs-vswitchd
    lines = (line.strip().partition(": ") for line in preview.getvalue().splitlines())
    changes = {name: what for name, _, what in lines if " -> " in what or what.startswith("added")}
    return Subject(adopter.found.values, cluster, own), changes


def differences(before: dict[str, Any], after: dict[str, Any]) -> set[str]:
    """Return the settings that differ. A new bridge or port is one difference."""
    names = {name for name in before.keys() | after.keys() if before.get(name) != after.get(name)}
    added = {name.removesuffix(" name") for name in names - before.keys() if name.endswith(" name")}
    bridges = {name.split()[1] for name in added if name.startswith("Bridge ")}
    rows = {
        name for name in added if name.startswith("Bridge ") or (name.startswith("Port ") and name[5:] not in bridges)
    }
    return rows | {name for name in names if " ".join(name.split()[:2]) not in added}


TUNED = {"system-id": "5d2c", "ovn-remote": "tcp:10.0.0.9:6642", "ovn-encap-type": "geneve", "ovn-encap-ip": "10.0.0.2"}
TUNED |= {"ovn-remote-probe-interval": "60000", "ovn-ofctrl-wait-before-clear": "60000", "ovn-monitor-all": "true"}
TUNED_HOST = [("add-br", "br-int"), ("set", *ROOT, *pairs("external_ids", TUNED), "other_config:vlan-limit=0")]


@example(commands=TUNED_HOST, role="compute")
@example(commands=TUNED_HOST, role="gateway")
@settings(max_examples=15, deadline=None, derandomize=True, database=None, phases=[Phase.explicit, Phase.generate])
@given(commands=hosts(), role=st.sampled_from(["gateway", "compute"]))
def test_adoption_changes_what_the_preview_shows_and_the_rollback_restores_it(switch, commands, role):
    switch.configure(commands)
    before = switch.dump()
    bridges = parse_mappings(before.get("Open_vSwitch external_ids:ovn-bridge-mappings", "")).values()
    flows = list(map(switch.flows, bridges))

    subject, preview = adopt(switch, role)
    after = switch.dump()
    assert differences(before, after) == preview.keys()
    for name in (each for each in preview if ":" in each and not each.endswith("ovenbird-serving")):
        assert preview[name].partition(" -> ")[2].split(" (")[0] == (after.get(name, "(none)") or '""')
    assert "Open_vSwitch ssl" not in after
    assert_tuning_is_kept(before, after)
    for bridge in subject.bridges:
        asyncio.run(greet(switch, bridge))
    assert all("NORMAL" in switch.flows(bridge) for bridge in bridges)

    rollback = "\n".join(take_over.switch_rollback(subject, switch.layout))
    assert rollback in (switch.layout.adoption / take_over.ROLLBACK).read_text()
    output_of("sh", "-ec", f"{rollback}\n{rollback}")  # it may be repeated
    assert switch.dump() == before
    assert list(map(switch.flows, bridges)) == flows


def assert_tuning_is_kept(before: dict[str, Any], after: dict[str, Any]) -> None:
    def both(key: str) -> list[str]:
        return [each.get(f"Open_vSwitch external_ids:{key}", "") for each in (before, after)]

    for old, new in map(both, ("ovn-remote-probe-interval", "ovn-ofctrl-wait-before-clear")):
        assert old != "60000" or new == old
    for old, new in map(both, ("ovn-chassis-mac-mappings", "ovn-bridge-mappings")):
        assert parse_mappings(old).items() <= parse_mappings(new).items()
    old, new = both("ovn-monitor-all")
    assert old.lower() != "true" or new == "true"


def test_bridge_without_openflow_10_is_named_as_such_but_can_block_tunnels(switch):
    switch.configure([("add-br", "br-own"), ("set", "Bridge", "br-own", "protocols=OpenFlow13")])
    with pytest.raises(Unavailable, match="version negotiation"):
        asyncio.run(greet(switch, "br-own"))
    block = FlowBlock(switch.socket("br-own"))
    asyncio.run(block.block())
    assert "drop" in switch.flows("br-own")
    asyncio.run(block.open())
    assert "drop" not in switch.flows("br-own")


def test_adoption_that_an_earlier_version_began_is_finished_without_losing_its_archive(switch):
    layout = Layout(switch.layout.root / "earlier")
    file, archive = layout.database_file(Database.NB), layout.root / "var/lib/ovn/ovnnb_db.db.before-adoption"
    for path, text in ((layout.adoption / "pending", ""), (archive, "networks"), (file, "created at boot")):
        write_atomically(path, text)
    assert finish_adoption(layout, dry_run=False)
    assert (archive.read_text(), file.exists(), take_over.is_pending(layout)) == ("networks", False, False)


def test_backup_that_is_interrupted_and_repeated_within_a_second_keeps_every_earlier_one(tmp_path):
    layout = Layout(tmp_path)
    subject = Subject({}, Cluster(name="site", hosts=(CENTRAL,)), CENTRAL)
    for attempt in "1234":
        write_atomically(layout.adoption / "nb.db", attempt)
        asyncio.run(take_over.back_up(subject, layout))
        (layout.adoption / "pending").unlink()
    earlier = sorted(layout.adoption.parent.glob("adoption-*/nb.db"))
    assert [file.read_text() for file in earlier] == list("1234")


def test_managers_are_served(switch):
    switch.configure([("set-manager", "punix:manager.sock")])
    eventually_sync(lambda: is_listening(switch.layout.ovs_run / "manager.sock"), within_s=10)
    assert DATABASE in output_of("ovsdb-client", "list-dbs", f"unix:{switch.layout.ovs_run / 'manager.sock'}")
