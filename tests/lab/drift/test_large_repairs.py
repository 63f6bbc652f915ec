"""Provokes each automatic action on a chassis or its relay under traffic, with 6,000 ports and 200 routers.

A harmless lookalike causes no action. The action for real damage costs no traffic that was still flowing.
`pytest -s` prints a table of the results.
"""

import re
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass

import pytest
from tests.lab.cluster.gateways.evidence_support import expect
from tests.lab.drift.large_site import (
    GATEWAY_PORT,
    LARGE,
    PATIENCE_S,
    STREAMS,
    LargeSite,
    balancer,
    router,
)
from tests.lab.labs import or_skip
from tests.waiting import eventually_sync, stays_true

from ovenbird.host.drift.openflow import LOG_POLL_S, POLL_S
from ovenbird.host.gateways.forwarding.recompute import AFTER_S, LEFT
from ovenbird_lab.drill.load.load import Load
from ovenbird_lab.drill.record.outage import largest
from ovenbird_lab.lab.faults import CpuQuota, Exit, Kill, Stop, heal, inject
from ovenbird_lab.lab.node import restart_agent

pytestmark = [pytest.mark.lab, pytest.mark.quiet, pytest.mark.topology(LARGE), pytest.mark.timeout(1200)]

SPACING_MS = 50
WATCH_S = POLL_S + 2 * LOG_POLL_S
"""The slowest watcher has looked by then."""
BLIP_PACKETS = 2
"""A planned move loses the packets that are in flight."""
OFCTL = "ovs-ofctl -O OpenFlow15"
EXTERNAL, ALL = ("outbound", "inbound"), ("local", "outbound", "inbound")
Step = Callable[["Scene"], object]


class Scene:
    """The site at the start of one case."""

    def __init__(self, site):
        self.site, self.lab, self.shell = site, site.lab, site.shell
        self.active = site.bound_to(GATEWAY_PORT)
        self.standby = {"g1": "g2", "g2": "g1"}[self.active]
        self._before = site.actions()

    def new_actions(self):
        """Return the actions since the start, with the gateways' roles instead of their names."""
        actions = self.site.actions() - self._before
        return sorted(text.replace(self.active, "active").replace(self.standby, "standby") for text in actions)

    def await_actions(self, *patterns):
        def have_happened():
            actions = self.new_actions()
            assert all(any(re.match(pattern, action) for action in actions) for pattern in patterns), actions
            return True

        eventually_sync(have_happened, within_s=PATIENCE_S, every_s=0.5)

    def expect_no_action(self, for_s):
        def is_untouched():
            assert self.new_actions() == []
            return True

        stays_true(is_untouched, for_s=for_s)

    def kill(self, *victims, number=signal.SIGKILL):
        inject([Kill(lab=self.lab, node=host, daemon=name, number_of_signal=number) for host, name in victims])

    def stop(self, *victims):
        inject([Stop(lab=self.lab, node=host, daemon=name) for host, name in victims])

    def stall(self, *victims, for_s):
        self.stop(*victims)
        self.expect_no_action(for_s)
        heal(self.lab)

    def restart_agents(self, *hosts):
        for host in hosts:
            restart_agent(self.lab.node(host))

    def warnings(self, words):
        return [warning for warning in self.site.status()["warnings"] if words in warning]


@dataclass(frozen=True, kw_only=True)
class Case:
    """One row of `repairs.md` or `drift.md`."""

    name: str
    lookalike: Step | None
    """None if an earlier case has the same one."""
    damage: Step
    actions: tuple[str, ...]
    """Patterns of the actions that the damage must cause."""
    stopped: tuple[str, ...] = ()
    """The streams that the damage itself stops."""
    does_lookalike_stop_traffic: bool = False


def restart_daemons(scene):
    Exit(lab=scene.lab, node="n1", daemon="ovn-controller").inject()
    scene.kill((scene.active, "ovn-controller"), (scene.active, "ovnsb_relay"))


def be_busy(scene):
    or_skip(CpuQuota(lab=scene.lab, node=scene.active, daemon="ovn-controller", percent=2)).inject()
    scene.shell("c1", "ovn-nbctl lsp-add large extra -- lsp-set-addresses extra 0a:00:00:00:00:01")
    scene.expect_no_action(WATCH_S)
    heal(scene.lab)
    scene.shell("c1", "ovn-nbctl lsp-del extra")


def other_daemons(scene):
    return ("n1", "ovn-controller"), (scene.active, "ovnsb_relay"), (scene.active, "ovsdb-server")


def hang_other_daemons(scene):
    """A restart of the server of conf.db would stop the userspace datapath, so it is left to the operator."""
    scene.stop(*other_daemons(scene))
    scene.await_actions("active: kill ovnsb_relay")
    expect(scene.site, "agent.repair_withheld", scene.active, "ovsdb-server")


def delete_nothing(scene):
    scene.expect_no_action(WATCH_S)  # the agents count the flows meanwhile
    for host in ("n1", scene.active):
        scene.shell(host, "ovs-ofctl del-flows br-int cookie=0x1234567/-1")
    scene.expect_no_action(3 * LOG_POLL_S)
    assert scene.warnings("flows of br-int") == []


def delete_flows_of_idle_ports(scene):
    addresses = scene.shell("c1", "ovn-nbctl" + "".join(f" -- lsp-get-addresses x{number}" for number in range(30)))
    matches = "".join(f"dl_dst={line.split()[0]}\n" for line in addresses.splitlines())
    for host in ("n1", scene.active):
        scene.lab.node(host).run(["ovs-ofctl", "del-flows", "br-int", "-"], stdin=matches).checked()


def filter_for_a_while(scene):
    flow = "br-int table=8,priority=60000,udp,tp_dst=7777"
    scene.shell("n1", f"ovs-ofctl add-flow {flow},actions=drop")
    eventually_sync(lambda: scene.warnings("may have changed the flows of br-int"), within_s=WATCH_S, every_s=1)
    scene.expect_no_action(WATCH_S)
    assert "tp_dst=7777" in scene.shell("n1", "ovs-ofctl dump-flows br-int table=8")
    scene.shell("n1", f"ovs-ofctl --strict del-flows {flow}")


def add_groups_and_meters(scene):
    objects = [balancer(f"web{number}", f"172.16.2.{number}") for number in range(1, 21)]
    objects += [
        f"{{kind: Network, name: new{number}, spec: {{cidr: 10.30.{number}.0/24, router: main}}}}"
        for number in range(20)
    ]
    scene.site.apply("\n---\n".join(objects))


def start_relay_with_former_address(scene):
    node = scene.lab.node(scene.active)
    relay = node.daemon("ovnsb_relay")
    words = node.path(f"/proc/{node.path('/run/ovn/ovnsb_relay.pid').read_text().strip()}/cmdline").read_text()
    former = [re.sub(r"^relay:.*", r"\g<0>,ssl:10.99.0.250:6642", word) for word in words.split("\0") if word]
    scene.kill((scene.active, "agent"))
    scene.kill((scene.active, "ovnsb_relay"))
    assert relay.wait_gone(timeout_s=10)
    node.run(["sh", "-c", '"$@" > /dev/null 2>&1', "sh", *former]).checked()
    heal(scene.lab)


def lose_southbound(scene):
    """Let SB return while a relay waits to reconnect. It is stopped, so that its wait cannot end by chance."""

    def returns():
        return scene.site.log(scene.active, "ovenbird/agent.log").count("southbound.copy_left")

    before, agent = returns(), Kill(lab=scene.lab, node="c1", daemon="agent")
    agent.inject()
    scene.kill(("c1", "sb"))
    scene.await_actions("active: start ovnsb_copy", "active: use copy")
    scene.stop((scene.active, "ovnsb_relay"))
    agent.heal()
    eventually_sync(lambda: returns() > before, within_s=PATIENCE_S, every_s=0.2)
    stays_true(lambda: returns() == before + 1, for_s=1.5)
    heal(scene.lab)


def replace_southbound(scene):
    """Give SB a new cluster ID and the same rows, as a recovery does."""
    scene.kill(("c1", "agent"))
    scene.kill(("c1", "sb"))
    scene.shell(
        "c1",
        """
        cd /var/lib/ovn
        address=$(ovsdb-tool db-local-address ovnsb_db.db)
        ovsdb-tool cluster-to-standalone content.db ovnsb_db.db
        rm ovnsb_db.db
        ovsdb-tool create-cluster ovnsb_db.db content.db "$address"
        rm content.db
        """,
    )
    heal(scene.lab)


def add_and_delete_router(scene):
    scene.site.apply(router("passing", "172.16.2.200"))
    eventually_sync(lambda: scene.site.bound_to("cr-passing_public"), within_s=PATIENCE_S, every_s=1)
    scene.site.delete(("Router", "passing"))


def remove_gateway_from_a_group(scene):
    def recomputes():
        return sum(scene.site.log(host, "ovenbird/agent.log").count(LEFT) for host in ("g1", "g2"))

    before = recomputes()
    scene.site.apply(router("r1", "172.16.1.1").replace("failback_delay_s: 5", "count: 1"))
    # The last one is delayed, and must not count for the next case.
    eventually_sync(lambda: recomputes() >= before + len(AFTER_S), within_s=PATIENCE_S, every_s=0.5)
    scene.site.apply(router("r1", "172.16.1.1"))


def release_gateway_port(scene):
    scene.shell("c1", f"ovn-sbctl clear Port_Binding {GATEWAY_PORT} chassis")


def release_gateway_port_unnoticed(scene):
    scene.site.controller(scene.active, "debug/pause")
    try:
        release_gateway_port(scene)
        scene.await_actions("active: recompute")
    finally:
        scene.site.controller(scene.active, "debug/resume")


def drain_and_return(scene):
    for command in (("drain", "--wait", "--timeout", "240"), ("undrain",)):
        done = scene.site.cli("gateway", *command, scene.active, timeout_s=300)
        assert done.status == 0, done


def on(host, *commands):
    """Return a step that runs commands on `n1`, `c1`, or the `active` or `standby` gateway."""
    return lambda scene: scene.shell(getattr(scene, host, host), "\n".join(commands))


CASES = (
    Case(
        name="daemons exit",
        lookalike=lambda scene: scene.restart_agents("n1", "g1", "g2"),
        damage=restart_daemons,
        actions=("n1: start ovn-c", "active: start ovn-c", "active: start ovnsb_relay"),
    ),
    Case(
        name="server of conf.db exits",
        lookalike=None,
        damage=lambda scene: scene.kill(("n1", "ovsdb-server")),  # a gateway would fail over, and preempt
        actions=("n1: start ovsdb-server",),
        stopped=ALL,
    ),
    Case(
        name="ovn-controller crashes",
        lookalike=None,
        damage=lambda scene: scene.kill(("n1", "ovn-controller"), number=signal.SIGSEGV),
        actions=("n1: start ovn-controller",),
    ),
    Case(
        name="gateway's ovn-controller hangs",
        lookalike=be_busy,
        damage=lambda scene: scene.stop((scene.active, "ovn-controller")),
        actions=("active: kill ovn-controller", "active: start ovn-controller"),
    ),
    Case(
        name="ovs-vswitchd hangs",
        lookalike=lambda scene: scene.stall(("n1", "vswitchd"), for_s=5),
        does_lookalike_stop_traffic=True,  # the userspace datapath forwards in that daemon
        damage=lambda scene: scene.stop((scene.active, "vswitchd")),
        actions=("active: kill ovs-vswitchd", "active: start ovs-vswitchd"),
        stopped=EXTERNAL,
    ),
    Case(
        name="other daemons hang",
        lookalike=lambda scene: scene.stall(*other_daemons(scene), for_s=10),
        damage=hang_other_daemons,
        actions=("n1: start ovn-controller", "active: start ovnsb_relay"),
    ),
    Case(
        name="some flows are deleted",
        lookalike=delete_nothing,
        damage=delete_flows_of_idle_ports,
        actions=("n1: repair flows", "n1: start ovn-c", "active: repair flows", "active: start ovn-c"),
    ),
    Case(
        name="groups are deleted",
        lookalike=add_groups_and_meters,
        damage=on("n1", f"{OFCTL} del-groups br-int"),
        actions=("n1: repair flows", "n1: start ovn-controller"),
    ),
    Case(
        name="all flows are deleted",
        lookalike=filter_for_a_while,
        damage=lambda scene: [scene.shell(host, "ovs-ofctl del-flows br-int") for host in ("n1", scene.active)],
        actions=("n1: start ovn-controller", "active: start ovn-controller"),
        stopped=ALL,
    ),
    Case(
        name="gateway leaves a group",
        lookalike=add_and_delete_router,
        damage=remove_gateway_from_a_group,
        actions=(".*: recompute",),
    ),
    Case(
        name="router is not claimed",
        lookalike=release_gateway_port,
        damage=release_gateway_port_unnoticed,
        actions=("active: recompute",),
    ),
    Case(
        name="ovn-controller was paused",
        lookalike=lambda scene: scene.site.cli("gateway", "drain", scene.active, "--dry-run"),
        damage=drain_and_return,
        actions=(".*: recompute",),
    ),
    Case(
        name="settings in conf.db",
        lookalike=on(
            "active",
            "ovs-vsctl set Open_vSwitch . external_ids:owner=operator",
            "ovs-vsctl set Interface ovn-n1-0 external_ids:note=rack1",
            "ovs-appctl -t ovsdb-server ovsdb-server/compact",
        ),
        damage=on(
            "active",
            "ovs-vsctl set Open_vSwitch . external_ids:ovn-remote-probe-interval=77000",
            "ovs-vsctl set Interface ovn-n1-0 ingress_policing_burst=100000",
            "ovs-vsctl del-port patch-ext-to-ext_vlans",
            'rm "$(realpath /etc/openvswitch/conf.db)" /run/openvswitch/db.sock',
        ),
        actions=(
            *("active: repair settings ovn-remote-probe", "active: repair ingress_policing"),
            *("active: repair .*port patch-ext", "active: restore conf.db", "active: restore db.sock"),
        ),
    ),
    Case(
        name="default flow, port flags, fragments",
        lookalike=on("active", "ovs-ofctl add-flow br-ext_vlans priority=9,udp,tp_dst=7777,actions=drop"),
        damage=on(
            "active",
            "ovs-ofctl del-flows br-ext_vlans",
            "ovs-ofctl mod-port br-ext_vlans $(ovs-vsctl get Interface patch-ext_vlans-to-ext ofport) no-forward",
            "ovs-ofctl set-frags br-int drop",
        ),
        actions=("active: repair the default flow", "active: repair no-forward", "active: repair dropping"),
    ),
    Case(
        name="br-int is deleted with its guests",
        lookalike=on(
            "n1",
            "ovs-vsctl del-port guest",
            "ovs-vsctl add-port br-int guest -- set Interface guest external_ids:iface-id=guest",
        ),
        damage=on("n1", "ovs-vsctl del-br br-int"),
        actions=("n1: repair port guest",),
        stopped=ALL,
    ),
    Case(
        name="relay has former addresses",
        lookalike=None,
        damage=start_relay_with_former_address,
        actions=("active: renew ovnsb_relay", "active: start ovnsb_relay"),
    ),
    Case(
        name="relay waits to reconnect",
        lookalike=on("c1", "ovn-appctl -t /run/ovn/ovnsb_db.ctl ovsdb-server/reconnect"),
        damage=lose_southbound,
        actions=("active: use copy", "active: start ovnsb_relay"),
    ),
    Case(
        name="SB is replaced",
        lookalike=on("c1", "ovn-appctl -t /run/ovn/ovnsb_db.ctl ovsdb-server/compact"),
        damage=replace_southbound,
        actions=("active: forget rebuilt", "active: start ovnsb_relay", "n1: forget rebuilt"),
    ),
)


def losses(record):
    """Return the lengths of the runs of lost packets, without a last one that may still have been in flight."""
    answered = {sequence for sequence, _ in record.received}
    pattern = "".join("." if sequence in answered else "x" for sequence, _ in record.sent)
    # A switch that resumes may forward one packet before it notices that its BFD sessions are down.
    pattern = pattern.replace("xxx.xxx", "xxxxxxx")
    return [len(run) for run in re.findall(r"x+(?=\.)", pattern)]


def under_traffic(site, step, *, stopped):
    """Run a step until the site is at rest again. Only the `stopped` streams may have an outage, and only one."""
    with Load(site.lab, STREAMS, interval_ms=SPACING_MS) as load:
        assert not load.wait_flowing(timeout_s=PATIENCE_S)
        began_ns = time.time_ns()
        step()
        site.await_rest()
        rested_ns = time.time_ns()
        eventually_sync(lambda: min(load.last_replies_ns().values()) > rested_ns, within_s=PATIENCE_S, every_s=0.5)
        records, _ = load.stop()
    lost = {record.name: losses(record) for record in records}
    gap_s = max(largest(record, began_ns, rested_ns).ms for record in records) / 1000
    result = f"longest gap {gap_s:.2f} s, lost {lost}, took {(rested_ns - began_ns) / 1e9:.0f} s"
    for name, runs in lost.items():
        outages = [run for run in runs if run > BLIP_PACKETS]
        assert len(outages) <= (name in stopped), result
    return result


@pytest.fixture(scope="module")
def site(shared_lab):
    return LargeSite(shared_lab)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_lookalike_causes_no_action_and_the_repair_costs_no_traffic(site, case):
    def imitate():
        case.lookalike(scene)
        scene.expect_no_action(WATCH_S)

    def damage():
        case.damage(scene)
        scene.await_actions(*case.actions)
        heal(site.lab)

    scene = Scene(site)
    if case.lookalike:
        result = under_traffic(site, imitate, stopped=ALL if case.does_lookalike_stop_traffic else ())
        assert scene.new_actions() == []
        print(f"\n| {case.name} | lookalike | no action | {result} |", flush=True)  # noqa: T201
    result = under_traffic(site, damage, stopped=case.stopped)
    print(f"\n| {case.name} | damage | {', '.join(scene.new_actions())} | {result} |", flush=True)  # noqa: T201
