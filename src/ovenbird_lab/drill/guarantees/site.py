"""Builds the testbed in a running lab, and brings about the table's conditions and events there."""

import contextlib
import itertools
import shlex
from collections.abc import Iterator
from functools import partial

from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout as HostLayout
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.connections.site import READY_S, LabCluster, wait_until
from ovenbird_lab.drill.guarantees import table
from ovenbird_lab.drill.guarantees.table import Layout
from ovenbird_lab.drill.guarantees.testbed import BYSTANDER, Testbed
from ovenbird_lab.drill.load.testbed import attach, wait_attached
from ovenbird_lab.drill.report import environment
from ovenbird_lab.drill.run.cluster_settings import configure
from ovenbird_lab.lab.faults import Drain, Fault, IpDrop, LinkDown, NextHopCut, Partition, PowerOff, UplinkLoss
from ovenbird_lab.lab.faults.network import SwitchOutage
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.node import ovenbird_command
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.topology import BOND_MEMBERS, OUTSIDE, ROUTED_INTERFACE, UPLINK_INTERFACE

SECOND_PORT = f"{table.ACTIVE_ACTIVE}_2"
"""The only gateway port that is not on the victim."""
_ZONES = 80
_SHORT_LIVED_STATES = """
    tcp_syn_sent tcp_syn_recv tcp_fin_wait tcp_time_wait tcp_close
    udp_first udp_single udp_multiple icmp_first icmp_reply
"""
_UPLINK_INTERFACES = {table.BOND: BOND_MEMBERS, table.BGP: (ROUTED_INTERFACE,)}


class Site(LabCluster):
    """One lab of the table."""

    def __init__(self, lab: Lab, layout: Layout) -> None:
        super().__init__(lab)
        self.testbed = Testbed(layout)

    def prepare(self) -> None:
        """Create the routers and workloads in a new lab."""
        testbed = self.testbed
        self._wait_healthy()
        configure(self.lab, connection_replication="continuous", manage_foreign_routers=True)
        self._wait_healthy()
        documents = list(testbed.documents())
        self.apply(*documents)
        ports = [document["name"] for document in documents if document["kind"] == "Port"]
        for port in ports:
            attach(self.api, port, testbed.victim if port == BYSTANDER else testbed.compute)
        nbctl = [*ovenbird_command(), "db", "exec", "ovn-nbctl", *shlex.split(" -- ".join(testbed.foreign_commands()))]
        self.lab.running_centrals()[0].run(nbctl).checked(subject=table.FOREIGN)
        self.lab.node(testbed.compute).run(["sh", "-ec", testbed.foreign_workloads()]).checked(subject=table.FOREIGN)
        wait_attached(self.api, ports, READY_S)
        if environment.machine()["datapath"] != environment.KERNEL:
            self._keep_conntrack_entries()
        self.settle()

    def _keep_conntrack_entries(self) -> None:
        """Let no entry expire: Open vSwitch 3.1.0 can abort on a packet that meets one in its userspace table."""
        timeouts = [f"{state}=3600" for state in _SHORT_LIVED_STATES.split()]
        commands = (("--", "add-zone-tp", "netdev", f"zone={zone}", *timeouts) for zone in range(1, _ZONES + 1))
        argv = ["ovs-vsctl", *itertools.chain(*commands)]
        for host in {*self.testbed.gateways, self.testbed.compute}:
            self.lab.node(host).run(argv).checked(subject=host)

    def settle(self) -> None:
        """Wait until the cluster is healthy, and the routers are on the victim."""
        self.bring_back()
        self._wait_healthy()

    def _wait_healthy(self) -> None:
        wait_ready(self.lab, timeout_s=READY_S, progress=lambda _line: None)

    def bring_back(self) -> None:
        """Wait until the routers are on the victim. A foreign one is moved, because it would wait for a minute."""
        wait_until(f"the routers are on {self.testbed.victim}", partial(self._are_placed, set()))
        self.wait_handed_over()

    def _are_placed(self, requested: set[str]) -> bool:
        listed = self.api.get("/v1/gateways")
        in_service = [gateway for gateway in listed["gateways"] if not gateway["drained"]]
        for gateway in in_service:
            if gateway["unfit"] or not gateway["good"]:
                raise Unavailable(f"{gateway['name']} is not healthy: {gateway['why']}")
        misplaced = []
        for port in listed["routers"]:
            name = port["name"]
            wanted = self.testbed.other if name == SECOND_PORT else self.testbed.victim
            if port["active"] == port["home"] == wanted or all(gateway["name"] != wanted for gateway in in_service):
                continue
            misplaced.append(name)
            if name not in requested and (port["home"] != wanted or name == table.FOREIGN):
                self.api.post("/v1/gateways/move", {"router": name, "to": wanted, "force": True})
                requested.add(name)
        return not misplaced and len(listed["routers"]) > len(table.ROUTERS)

    def wait_left(self, *, timeout_s: float) -> None:
        """Wait until no router is on the victim, or until the timeout. The traffic shows which it was."""
        for _ in attempts(timeout_s, 0.5):
            if all(port["active"] != self.testbed.victim for port in self.api.get("/v1/gateways")["routers"]):
                return

    def reported_limits(self) -> set[str]:
        """Return the causes for which both `status` and `check` say that a failover needs the central hosts."""
        warnings = {finding["message"] for finding in self.api.get("/v1/check")["findings"]}
        exceptions = self.api.get("/v1/status")["autonomy"].get("exceptions", ())
        return {exception["cause"] for exception in exceptions if exception["message"] in warnings}

    def faults(self, event: str) -> list[Fault]:
        """Return the faults that make up an event."""
        lab, victim = self.lab, self.testbed.victim
        interfaces = _UPLINK_INTERFACES.get(self.testbed.layout.uplink, (UPLINK_INTERFACE,))
        link = lab.spec.routed_link(victim)
        no_next_hop = (
            LinkDown(lab=lab, node=OUTSIDE, interface=link.interface) if link else NextHopCut(lab=lab, node=victim)
        )
        by_event: dict[str, list[Fault]] = {
            table.NEXT_HOP_DEAD: [no_next_hop],
            table.UPLINK_LOSSY: [UplinkLoss(lab=lab, node=victim, percent=table.LOSS_PERCENT)],
            table.POWER_LOSS: [PowerOff(lab=lab, node=victim)],
            table.UPLINK_DOWN: [LinkDown(lab=lab, node=victim, interface=interface) for interface in interfaces],
            table.TUNNELS_CUT: [Partition(lab=lab, nodes=(victim,), plane="data")],
            table.IP_DROPPED: [IpDrop(lab=lab, node=victim)],
            table.DRAIN: [Drain(lab=lab, node=victim)],
        }
        return by_event[event]

    @contextlib.contextmanager
    def under(self, condition: str) -> Iterator[None]:
        """Keep the lab in one of the table's conditions."""
        with contextlib.ExitStack() as undo:
            if condition == table.OTHER_DRAINED:
                drain = Drain(lab=self.lab, node=self.testbed.other)
                drain.inject()
                undo.callback(drain.heal)
                drain.verify_injected(timeout_s=READY_S)
                self.wait_handed_over()
            elif condition == table.NO_DATABASES:
                self._wait_for_relays()
                self._stop_databases(undo)
                self.wait_for_copies()
            yield

    def _wait_for_relays(self) -> None:
        """Wait until every gateway could make a copy. After several outages, its relay is left to reconnect alone."""

        def is_current(gateway: str) -> bool:
            return not self.lab.node(gateway).path(str(HostLayout().southbound_relay_behind)).exists()

        for gateway in self.testbed.gateways:
            wait_until(f"the SB relay of {gateway} has caught up", partial(is_current, gateway))

    def _stop_databases(self, undo: contextlib.ExitStack) -> None:
        if self.lab.spec.is_active_backup:
            self._stop_all_resources("true")
            undo.callback(self._stop_all_resources, "false")
            return
        # The agents would restart a database server, so members that share their hosts with gateways lose the quorum.
        is_dedicated = self.testbed.layout.hosts == table.DEDICATED
        fault = PowerOff(lab=self.lab, node="c1") if is_dedicated else SwitchOutage(lab=self.lab, plane="control")
        fault.inject()
        undo.callback(fault.heal)

    def _stop_all_resources(self, value: str) -> None:
        argv = ["crm_attribute", "--name", "stop-all-resources", "--update", value]
        self.lab.node(self.testbed.other).run(argv).checked(subject="Pacemaker")

    def wait_for_copies(self) -> None:
        """Wait until every gateway has noticed that the databases are down."""

        def uses_copy(gateway: str) -> bool:
            argv = ["ovs-vsctl", "--timeout=5", "get", "Open_vSwitch", ".", "external_ids:ovn-remote"]
            return "ovnsb_copy" in self.lab.node(gateway).run(argv).stdout

        for gateway in self.testbed.gateways:
            wait_until(f"{gateway} uses its copy of SB", partial(uses_copy, gateway))


@contextlib.contextmanager
def running_site(name: str, layout: Layout) -> Iterator[Site]:
    """Create the lab with its routers and workloads, and remove it afterwards."""
    try:
        site = Site(Lab.create(Testbed(layout).lab_spec(name)), layout)
        site.prepare()
        yield site
    finally:
        remove(name)
