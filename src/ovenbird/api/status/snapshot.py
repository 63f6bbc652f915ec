"""Takes a snapshot of the cluster from one central host.

All queries run concurrently, each with its own deadline. Anything that does not respond is recorded as unknown, with
the reason. This module must not evaluate health itself, and one failed query must not affect the others.
"""

import asyncio
import time
from collections.abc import Iterable, Mapping
from dataclasses import asdict, replace

from ovenbird.api.objects.load_balancers import load_balancer_views
from ovenbird.api.status.contact import contact_hosts
from ovenbird.api.status.learned import LearnedAddresses
from ovenbird.api.status.northd_progress import NorthdProgress
from ovenbird.api.status.southbound import Binding, Southbound, read_southbound
from ovenbird.central.databases.probes import (
    CONTROL_TIMEOUT_S,
    local_raft_statuses,
    probe_members,
    reprobe_slow_members,
    with_inconsistent,
    with_raft_membership,
    with_terms,
    with_withdrawn,
)
from ovenbird.controller.events import DRIFT_REPAIRED
from ovenbird.controller.gateways.health import gateway_measurements
from ovenbird.controller.gateways.partition import partitions_in_nb
from ovenbird.controller.hosts.joins import installation_uuids
from ovenbird.controller.ovn.nb_watch import NbChange
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.records import NodeRecord as Node
from ovenbird.model.cluster import Database, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.model.objects.kinds import ExternalNetwork, Router
from ovenbird.model.records.clients import read_clients
from ovenbird.model.records.losses import read_losses
from ovenbird.model.reports.facts import NORTHD, ActiveControllerReport, ClaimState, NorthdState, State, parse_northd
from ovenbird.model.reports.heartbeat import HEARTBEAT_DUE_S, REPORT_VALID_S, is_reporting, is_silent
from ovenbird.operations.access.certificates import reported_certificates
from ovenbird.operations.access.clients import client_needs
from ovenbird.operations.databases.active_backup import with_replicas
from ovenbird.operations.ipsec.procedure import may_be_switching
from ovenbird.operations.records import Records
from ovenbird.ovsdb import DeadlineExceeded, OvsdbError, unixctl
from ovenbird.pacemaker.status import StatusCache
from ovenbird.plan.diagnosis.replication import replication_warnings
from ovenbird.plan.gateways.bfd_timers import bfd_timers
from ovenbird.plan.gateways.foreign.states import MODE as FOREIGN
from ovenbird.plan.northbound.settings import has_kept_setting, owned_rows
from ovenbird.plan.objects.gateway_ports import GatewayPort, gateway_ports_of
from ovenbird.plan.pacemaker.site import site_of
from ovenbird.plan.status.causes import causes_first
from ovenbird.plan.status.events import LEADER_CHANGED
from ovenbird.plan.status.impact.autonomy import central_dependencies
from ovenbird.plan.status.observation import (
    Autonomy,
    BadDisk,
    Bfd,
    Chassis,
    Contact,
    Controller,
    DatabaseView,
    Drift,
    GatewayHealthView,
    MemberState,
    Northd,
    Problem,
    Report,
    RouterView,
    Snapshot,
    UnlearnedAddress,
)
from ovenbird.plan.status.reason import StatusFinding
from ovenbird.plan.status.rules.address_conflicts import address_owners
from ovenbird.plan.status.rules.databases import log_warnings, lost_change_warnings, setting_warnings
from ovenbird.plan.status.rules.floating_ips import cut_off_floating_ips
from ovenbird.plan.status.rules.gateways import (
    FAILURE_CAUSES,
    bfd_warnings,
    flapping_warnings,
    shared_next_hop_warnings,
)
from ovenbird.plan.status.rules.hosts import sender_warnings
from ovenbird.plan.status.rules.operations import unfinished_warnings
from ovenbird.process.agent_state import stalled_disks, withheld
from ovenbird.process.shared_runs import SharedRuns
from ovenbird.process.system.cpu_time import Lateness
from ovenbird.process.tasks import batches

MAX_DRIFT_SHOWN = 5
SETTINGS_BATCH = 200
NO_BINDING = Binding()


class Observer:
    """Observes the cluster from one host, and tracks when the controller's row in NB last changed."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self._layout = layout
        self._confirmed_s = time.monotonic()
        """Time of the last change seen, or of this object's creation."""
        self._northd = NorthdProgress(service)
        self._pacemaker = StatusCache()
        self._learned = LearnedAddresses(service.sb.client)
        self._settings: tuple[object, list[StatusFinding]] = None, []
        """A version of NB, and its warnings."""
        self._settings_search = SharedRuns(self._setting_warnings)
        service.nb.subscribe(self._on_nb_change)

    def _on_nb_change(self, change: NbChange) -> None:
        # Updates after a reconnect were written at an unknown time, so only single transactions are timed.
        if change.control is not None and change.is_one:
            self._confirmed_s = time.monotonic()
        self._northd.on_nb_change(change)

    async def take_snapshot(self) -> Snapshot:
        """Return a snapshot of the cluster. This takes at most 4.5 s, even if half of the queries hang."""
        service = self._service
        with Lateness() as lateness:
            views, own, local_northd, contacts = await asyncio.gather(
                probe_members(service.cluster), local_raft_statuses(self._layout), self.local_northd(), self._contacts()
            )
            alive = (
                node.name for node in service.store.nodes() if is_reporting(node.age_s(time.time()), REPORT_VALID_S)
            )
            views = await reprobe_slow_members(views, service.cluster, {service.node, *alive})
        views = await with_raft_membership(views, service.cluster, own)
        (seen, why), learned = await asyncio.gather(self._southbound(views), self._learned.counts())
        settings = await self._settings_search.result() if service.nb.synced else []
        running = service.running.now()
        now_s = time.time()
        nodes = {node.name: node for node in service.store.nodes()}
        fresh = self._fresh_nodes(now_s)
        centrals = [nodes[host.name].facts for host in service.cluster.centrals if host.name in nodes]
        views = with_inconsistent(views, centrals, self._layout)
        views = with_withdrawn(views, {name: node.facts for name, node in fresh.items()}, service.node, self._layout)
        pacemaker = None
        if service.cluster.is_active_backup:
            views = with_replicas(views, nodes.values(), self._layout, now_s)
            pacemaker = await self._pacemaker.report()
        terms = {
            (node.name, database): (term, node.age_s(now_s))
            for node in nodes.values()
            for database, term in node.facts.terms.items()
        } | {(service.node, database): (one.term, 0.0) for database, one in own.items() if one.term}
        sb_cfg, sb_cfg_age_s = self._sb_cfg()
        sb_has, silent_s = self._northd.progress()
        active_report = service.active_report()
        reports = {
            name: Report(facts=node.facts, host_now_s=node.heartbeat_s + node.written_age_s(now_s))
            for name, node in fresh.items()
        }
        disks = {name: node.facts.disks for name, node in fresh.items()}
        disks[service.node] = {**disks.get(service.node, {}), **stalled_disks}
        losses = read_losses(service.store.state.marks)
        snapshot = Snapshot(
            cluster=service.cluster.name,
            cluster_uuid=service.store.state.cluster_uuid or service.cluster.uuid,
            observer=service.node,
            at_s=now_s,
            late_s=lateness.total_s,
            withheld={name: node.facts.withheld for name, node in fresh.items()} | {service.node: dict(withheld)},
            hosts=service.cluster.hosts,
            installations=installation_uuids(service.store.state),
            joining=self._joining(),
            duplicated=frozenset(name for name, node in nodes.items() if node.is_duplicated),
            second_cluster=service.installations.second_cluster,
            underlay_mtu=service.cluster.underlay_mtu,
            ipsec=service.cluster.ipsec,
            is_switching_ipsec=may_be_switching(service),
            reports=reports,
            learned=learned,
            cut_off=tuple(cut_off_floating_ips(reports, running, service.store.inventory)),
            contacts=contacts,
            running=running,
            load_balancers=load_balancer_views(service),
            address_owners=address_owners(service.store.inventory, (node.facts for node in nodes.values())),
            databases=with_terms(views, terms),
            pacemaker=pacemaker,
            pacemaker_answers=pacemaker is not None or not service.cluster.is_active_backup,
            uses_witness=site_of(service.cluster).uses_witness,
            log_entries={database.short: one.log_entries for database, one in own.items()},
            northds=tuple(self._northds(nodes, local_northd, now_s)),
            controller=self._controller(),
            nb_cfg=self._northd.nb_cfg,
            sb_has=sb_has,
            northd_silent_s=silent_s,
            northd_timeout_s=self._northd.timeout_s,
            sb_cfg=sb_cfg,
            sb_cfg_age_s=sb_cfg_age_s,
            sb_cfg_due=self._northd.due,
            disks=tuple(
                BadDisk(host=name, directory=directory, trouble=trouble)
                for name, troubles in disks.items()
                for directory, trouble in troubles.items()
            ),
            certificates=reported_certificates(service),
            manual_tls_dir="" if service.cluster.declared else service.cluster.tls,
            chassis=tuple(self._chassis(nodes, seen, why)),
            bfd=tuple(self._bfd(nodes, now_s)),
            bfd_detect_ms=bfd_timers(service.cluster, service.gateways.cpu_pressure(), now_s).detect_ms,
            routers=self._routers(seen, why),
            routers_why=why,
            client_expiry_s={each.name: each.certificate.ends_s for each in read_clients(service.store.state.marks)},
            client_needs=client_needs(service),
            managed_routers=tuple(self._managed_routers(seen)),
            fitness=tuple(self._gateway_health(nodes, now_s, active_report)),
            autonomy=tuple(self._autonomy(fresh)),
            central_dependencies=central_dependencies(service.cluster, service.gateways.ports, running),
            unlearned=tuple(self._unlearned_addresses(fresh)),
            clock_ahead_s=service.realisation.clock_ahead_s,
            drained=frozenset(service.store.state.drained),
            apart=partitions_in_nb(service.store.inventory, service.nb.index) if service.nb.synced else frozenset(),
            problems=self._problems() if active_report else None,
            stuck_operations=Records(service).stuck(),
            losses=len(losses) if service.store.state.cluster else None,
            warnings=(
                *lost_change_warnings(losses),
                *(settings if service.nb.synced else ()),
                *bfd_warnings(service.cluster, service.gateways.cpu_pressure(), now_s),
                *unfinished_warnings(service.cluster, service.store.state.marks, reported_certificates(service)),
                *sender_warnings(service.gateways.stalled_senders()),
                *shared_next_hop_warnings(reports),
                *replication_warnings(service.cluster, reports),
                *log_warnings({name: node.facts.databases for name, node in nodes.items()}),
            ),
            drift=self._drift() if service.leadership.is_leader else None,
        )
        return replace(snapshot, warnings=(*snapshot.warnings, *self._flapping(snapshot)))

    async def _setting_warnings(self) -> list[StatusFinding]:
        """Search NB for foreign settings if it has changed. A failover changes it, and must not wait for the search."""
        index = self._service.nb.index
        if (version := (index, index.version)) != self._settings[0]:
            parts = batches(owned_rows(index), SETTINGS_BATCH)
            rows = [row async for part in parts for row in part if has_kept_setting(row, index)]
            self._settings = version, setting_warnings(rows, index)
        return self._settings[1]

    def _joining(self) -> frozenset[str]:
        cluster = self._service.cluster
        declared = self._service.store.inventory.of_kind("Host") if cluster.declared else {}
        return frozenset(declared.keys() - {host.name for host in cluster.hosts})

    def _fresh_nodes(self, now_s: float) -> dict[str, Node]:
        """Return the hosts whose last heartbeat is recent."""
        return {node.name: node for node in self._service.store.nodes() if is_reporting(node.age_s(now_s))}

    async def _contacts(self) -> dict[str, Contact]:
        service, now_s = self._service, time.time()
        ages_s = {name: node.age_s(now_s) for name, node in self._fresh_nodes(now_s).items()}

        def is_missed(host: Host) -> bool:
            # A central host counts as down after one missed heartbeat, unless it answers on the tunnel network.
            if host.is_central and host.has_tunnel_network:
                return not is_reporting(ages_s.get(host.name), HEARTBEAT_DUE_S)
            return host.name not in ages_s

        unresponsive = [host for host in service.cluster.hosts if is_missed(host) and host.name != service.node]
        return await contact_hosts(service.cluster, sorted(unresponsive, key=lambda host: not host.is_central))

    def _problems(self) -> tuple[Problem, ...]:
        found = self._service.problems
        return tuple(Problem(str(key), trouble.detail) for key, troubles in found.items() for trouble in troubles)

    def _flapping(self, snapshot: Snapshot) -> Iterable[StatusFinding]:
        state = self._service.store.state
        elections = ((each.at_ms, each.subject) for each in state.events if each.kind == LEADER_CHANGED)
        losses = ((each.at_ms, each.router) for each in state.gateway_changes.values() if each.cause in FAILURE_CAUSES)
        routers = {router.name for router in snapshot.all_routers}
        return flapping_warnings(elections, (each for each in losses if each[1] in routers), snapshot.at_s)

    def _drift(self) -> tuple[Drift, ...]:
        latest = self._service.events.named(DRIFT_REPAIRED)[-MAX_DRIFT_SHOWN:]
        return tuple(
            Drift(event.at_s, f"{event.fields['count']} rows of {', '.join(event.fields['objects'])}")
            for event in latest
        )

    async def local_northd(self) -> Northd:
        """Return the state of this host's ovn-northd."""
        if self._service.cluster.is_active_backup and not self._layout.databases_active.exists():
            return Northd(host=self._service.node, state=NorthdState.STANDBY)
        control = self._layout.ovn_run / "ovn-northd.ctl"
        if not control.exists():
            if self._service.upgrade.behind():
                return Northd(host=self._service.node, state=NorthdState.STANDBY)
            return Northd(host=self._service.node, state=NorthdState.STOPPED, why="no control socket")
        try:
            text = await unixctl(control, "status", timeout_s=CONTROL_TIMEOUT_S)
        except OvsdbError as error:
            return Northd(host=self._service.node, why=str(error), hangs=isinstance(error, DeadlineExceeded))
        return Northd(host=self._service.node, state=parse_northd(text))

    async def _southbound(self, views: Iterable[DatabaseView]) -> tuple[Southbound | None, str]:
        members = next(view for view in views if view.name == Database.SB.short)
        answering = [one.remote for one in members.members_in(MemberState.LEADER, MemberState.FOLLOWER)]
        try:
            return await read_southbound(self._service.sb.client, answering, self._service.sb.names), ""
        except OvsdbError as error:
            return None, f"SB: {error}"

    def _northds(self, nodes: dict[str, Node], local: Northd, now_s: float) -> Iterable[Northd]:
        for host in self._service.cluster.centrals:
            if host.name == self._service.node:
                yield local
                continue
            node = nodes.get(host.name)
            if node is None:
                yield Northd(host=host.name, why="its agent has not reported")
                continue
            age_s = node.age_s(now_s)
            reported = Northd(host=host.name, state=node.facts.northd_state, age_s=age_s)
            if is_silent(age_s):
                reported = replace(
                    reported, state=NorthdState.UNKNOWN, why=f"its agent has not reported for {age_s:.0f} s"
                )
            elif reported.state is NorthdState.UNKNOWN:
                process = node.facts.daemons.get(NORTHD)
                hangs = process is not None and process.alive is None
                reported = replace(
                    reported,
                    why="it is not responding" if hangs else "its agent does not report its state",
                    hangs=hangs,
                )
            yield reported

    def _controller(self) -> Controller:
        service = self._service
        if not service.store.synced:
            return Controller(why="the Ovenbird database is unreachable")
        record = service.store.state.cluster
        control, heartbeat = service.nb.control, service.pulses.pulse
        return Controller(
            holder=record.holder if record else "",
            epoch=record.epoch if record else 0,
            nb_epoch=control.epoch if control else None,
            declared_revision=service.store.revision,
            nb_revision=control.revision if control else None,
            confirmed_age_s=time.monotonic() - self._confirmed_s,
            taken=heartbeat.taken if heartbeat and record and heartbeat.epoch == record.epoch else "",
            why=self._why_idle() if control else "NB is unreachable",
        )

    def _why_idle(self) -> str:
        """Describe an unreadable object that blocks this host's controller, and probably all others; "" if none."""
        unreadable = self._service.store.state.unreadable
        return next((f"this version of Ovenbird cannot read {key}: {why}" for key, why in unreadable.items()), "")

    def _sb_cfg(self) -> tuple[int | None, float | None]:
        """Return the nb_cfg that ovn-northd has written to SB, and its age."""
        if not self._service.nb.synced:
            return None, None
        for row in self._service.nb.replica.table("NB_Global").values():
            at_ms = row["sb_cfg_timestamp"] or 0
            return row["sb_cfg"], max(0.0, time.time() - at_ms / 1000) if at_ms else None
        return None, None

    def _chassis(self, nodes: dict[str, Node], seen: Southbound | None, why: str) -> Iterable[Chassis]:
        store = self._service.store
        declared = [host.name for host in self._service.cluster.hosts if host.is_chassis]
        others = sorted((seen.chassis | seen.orphans if seen else frozenset()) - set(declared))
        for name in [*declared, *others]:
            node = nodes.get(name)
            no_age = "heartbeats could not arrive here for a while" if node else "it has never reported"
            yield Chassis(
                name=name,
                declared=name in declared,
                addresses=seen.addresses.get(name, frozenset()) if seen else frozenset(),
                registered=None if seen is None else name in seen.chassis,
                nb_cfg=seen.nb_cfg.get(name) if seen else None,
                heartbeat_age_s=self._service.realisation.heartbeat_age_s(name),
                heartbeat_why=no_age if store.synced else "the Ovenbird database is unreachable",
                dead_daemons=tuple(each for each, alive in node.facts.running.items() if not alive) if node else (),
                connected=node.facts.is_connected if node else None,
                why=why,
            )

    def _bfd(self, nodes: dict[str, Node], now_s: float) -> Iterable[Bfd]:
        for node in nodes.values():
            for peer, is_up in node.facts.bfd_up.items():
                yield Bfd(host=node.name, peer=peer, up=is_up, age_s=node.age_s(now_s))

    def _gateway_health(
        self, nodes: dict[str, Node], now_s: float, active_report: ActiveControllerReport | None
    ) -> Iterable[GatewayHealthView]:
        for sight in gateway_measurements(self._service.cluster, nodes, now_s):
            for physnet, findings in sight.physnets.items():
                checks = causes_first(what for what, result in findings.items() if result.state is State.BAD)
                bad = [f"{what}: {findings[what].evidence}" for what in checks]
                unfit = active_report.unfit.get(sight.name, {}).get(physnet, "") if active_report else None
                if (sight.is_fresh and bad) or unfit:
                    failed = tuple(bad) if sight.is_fresh else ()
                    is_lossy = active_report is not None and sight.name in active_report.lossy
                    yield GatewayHealthView(
                        name=sight.name, physnet=physnet, bad=failed, unfit=unfit, is_avoided_for_loss=is_lossy
                    )

    def _autonomy(self, fresh: dict[str, Node]) -> Iterable[Autonomy]:
        for host in self._service.cluster.hosts:
            if Role.GATEWAY in host.roles:
                if (node := fresh.get(host.name)) is None:
                    yield Autonomy(name=host.name, why="its agent is not reporting")
                elif (reported := node.facts.southbound) is None:
                    yield Autonomy(name=host.name, why="its agent does not report this")
                else:
                    yield Autonomy(name=host.name, **asdict(reported))

    def _unlearned_addresses(self, fresh: dict[str, Node]) -> Iterable[UnlearnedAddress]:
        for node in fresh.values():
            for mac, claim in node.facts.outside.claims.items():
                if claim.state is ClaimState.SILENT:
                    yield UnlearnedAddress(gateway=node.name, address=claim.address, mac=mac, next_hop=claim.next_hop)

    def _routers(self, seen: Southbound | None, why: str) -> tuple[RouterView, ...] | None:
        """Return the routers' gateway ports; None if the desired state is unknown."""
        if not self._service.store.synced and not self._service.store.revision:
            return None
        inventory = self._service.store.inventory
        ports = [
            port for _, declared in sorted(inventory.of_kind("Router").items()) for port in gateway_ports_of(declared)
        ]
        lacking = self._service.failed_checks()
        return tuple(self._router(port, seen, why, lacking.get(port.name, {})) for port in ports)

    def _managed_routers(self, seen: Southbound | None) -> Iterable[RouterView]:
        """Yield the gateway ports of the foreign routers that Ovenbird moves."""
        ports = self._service.gateways.foreign.managed() if seen is not None else {}
        lacking = self._service.failed_checks() if ports else {}
        needs = self._service.gateways.ports.requirements
        for name, port in ports.items():
            binding = seen.bindings.get(port.binding, NO_BINDING) if seen is not None else NO_BINDING
            yield RouterView(
                name=name,
                mode=FOREIGN,
                binding=port.binding,
                active=binding.active,
                gateways=binding.gateways,
                physnet=port.physnet,
                peers=binding.peers,
                measured=needs[name].next_hops,
                lacking=lacking.get(name, {}),
            )

    def _router(self, port: GatewayPort, seen: Southbound | None, why: str, lacking: Mapping[str, str]) -> RouterView:
        inventory = self._service.store.inventory
        spec, external = inventory.spec(Router, port.router), inventory.spec(ExternalNetwork, port.network)
        bindings = seen.bindings if seen is not None else {}
        binding, group = bindings.get(port.binding, NO_BINDING), bindings.get(port.group_binding, NO_BINDING)
        need = self._service.gateways.ports.requirements.get(port.name)
        return RouterView(
            name=port.name,
            mode=spec.gateways.mode if spec is not None else "",
            binding=port.binding,
            active=binding.active if seen is not None else None,
            gateways=group.gateways,
            physnet=external.physnet if external is not None else "",
            peers=group.peers,
            measured=need.next_hops | need.routes if need is not None else frozenset(),
            next_hops=need.next_hops if need is not None else frozenset(),
            lacking=lacking,
            why=why if seen is None else "",
        )
