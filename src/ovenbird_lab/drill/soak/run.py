"""Runs a soak test: builds its lab, runs rounds until the time is up or a check fails, and keeps the evidence."""

import shutil
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from ovenbird.model.cluster import Role
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird_lab.drill.load import testbed
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.drill.soak import checks, disturbances, guest
from ovenbird_lab.drill.soak.actions import DISCARDS_DISK
from ovenbird_lab.drill.soak.checks import ReportedLoss, Violation
from ovenbird_lab.drill.soak.clients import Clients
from ovenbird_lab.drill.soak.inspection import Inspection
from ovenbird_lab.drill.soak.monitor import Monitor
from ovenbird_lab.drill.soak.repair import Repair
from ovenbird_lab.drill.soak.replicas import Replicas
from ovenbird_lab.drill.soak.schedule import MAX_CONCURRENT, Round, Schedule, Step, render
from ovenbird_lab.drill.soak.shapes import PAIR, SPARE, hosts_with, lab_spec
from ovenbird_lab.drill.soak.site import Effect, Site
from ovenbird_lab.drill.soak.steps import COMMANDS, FAULTS
from ovenbird_lab.drill.soak.terminal import Terminal
from ovenbird_lab.drill.soak.timeline import Timeline
from ovenbird_lab.lab.faults import snapshot
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.state import StateFile
from ovenbird_lab.lab.topology import OUTSIDE, PHYSNET

SCHEDULE, TIMELINE, BUNDLE, LOGS = "schedule.yaml", "timeline.txt", "bundle.tar.gz", "logs"
READY_S = 180.0
POLL_S = 0.5
MAX_COMPARISONS = 3
"""A BFD session that was down returns at a random time within about two seconds, so one pair may not decide."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The outcome of a run. It has passed if there are no violations."""

    schedule: Schedule
    """The rounds that were begun."""
    changes: int
    """How many changes of the clients were acknowledged."""
    violations: tuple[Violation, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Soak:
    """One soak test."""

    shape: str
    lab_name: str
    folder: Path
    progress: Callable[[str], None]
    keeps_lab: bool = False

    def run(self, rounds: Iterable[Round], *, seconds: float | None = None) -> Result:
        """Run the rounds that begin within the time. Raises `OvenbirdError` if the lab cannot be built."""
        done: list[Round] = []
        acknowledged = 0
        with self._site() as site:
            clients = Clients(site.terminal, site.timeline, (*site.hosts, SPARE))
            inspection, began_s = Inspection(site), time.monotonic()
            _record(site, (*inspection.logs(), *inspection.rows()))
            for steps in rounds:
                if site.timeline.violations or (seconds is not None and time.monotonic() - began_s > seconds):
                    break
                done.append(steps)
                (self.folder / SCHEDULE).write_text(render(Schedule(shape=self.shape, rounds=tuple(done))))
                site.timeline.show(f"round {len(done)}")
                try:
                    is_harmless = all(step.action.is_harmless for step in steps)
                    (_compare_with_stock if is_harmless else _run_round)(site, steps, clients, inspection)
                except OvenbirdError:
                    self._keep_evidence(site)
                    raise
                acknowledged += sum(change.outcome == "acked" for change in clients.changes)
            if site.timeline.violations:
                self._keep_evidence(site)
            schedule = Schedule(shape=self.shape, rounds=tuple(done))
            return Result(schedule=schedule, changes=acknowledged, violations=tuple(site.timeline.violations))

    @contextmanager
    def _site(self) -> Iterator[Site]:
        spec = lab_spec(self.shape, self.lab_name)
        if StateFile(spec.name).read() is not None:
            hint = f"choose another name, or remove it with `ovenbird lab down {spec.name}`"
            message = f"lab {spec.name} exists, and the soak test needs a lab of its own"
            raise Refused(message, code="lab_exists", subject=spec.name, hint=hint)
        self.folder.mkdir(parents=True, exist_ok=True)
        timeline = Timeline(self.folder / TIMELINE, self.progress)
        try:
            with tempfile.TemporaryDirectory(prefix="ovenbird-soak-") as snapshots:
                timeline.show(f"building lab {spec.name}")
                yield _build(self.shape, Lab.create(spec, agents=False), timeline, Path(snapshots))
        finally:
            if not self.keeps_lab:
                remove(spec.name)

    def _keep_evidence(self, site: Site) -> None:
        for node in site.lab.nodes.values():
            for daemon, file in node.logs().items():
                (self.folder / LOGS / node.name).mkdir(parents=True, exist_ok=True)
                shutil.copyfile(file, self.folder / LOGS / node.name / f"{daemon}.log")
        host = site.terminal.central() or site.hosts[0]
        site.terminal.run(host, "bundle", f"/run/{BUNDLE}")
        with suppress(OSError, OvenbirdError):
            shutil.copyfile(site.lab.node(host).path(f"/run/{BUNDLE}"), self.folder / BUNDLE)


def _build(shape: str, lab: Lab, timeline: Timeline, snapshots: Path) -> Site:
    snapshot.erase(lab, SPARE)
    lab.start_cluster(without=(SPARE,))
    wait_ready(lab, timeout_s=READY_S, progress=timeline.note)
    api, outside = LabApi(lab), lab.spec.outside[0].address.partition("/")[0]
    bed = testbed.prepare(api, hosts_with(shape, Role.COMPUTE), outside=outside, physnet=PHYSNET, has_groups=True)
    api.post("/v1/apply", {"documents": [{"file": "soak", "text": guest.manifest(bed.external)}]})
    site = Site(
        shape=shape,
        lab=lab,
        testbed=bed,
        terminal=Terminal(lab, timeline),
        timeline=timeline,
        guest=guest.Guest(lab),
        snapshots=snapshots,
        replicas=Replicas(lab, hosts_with(shape, Role.CENTRAL)),
        guest_address=testbed.assigned(api, "FloatingIP", guest.PORT),
    )
    for name in site.hosts:
        snapshot.take(lab, name, snapshots / f"{name}.first")
    _converge(site)
    return site


def _compare_with_stock(site: Site, steps: Round, clients: Clients, inspection: Inspection) -> None:
    """Run steps that break nothing with the agents running, and with them stopped."""
    before, ours_ms, stock_ms = disturbances.daemons(site), list[float](), list[float]()
    detect_ms = site.lab.spec.cluster().bfd.detect_ms
    for _ in range(MAX_COMPARISONS):
        ours_ms.append(disturbances.outage_ms(site, lambda: _run_round(site, steps, clients, inspection)))
        gone = (name for name, process in before.items() if not process.is_alive)
        _record(site, (Violation(checks.KILLED, f"{name} has ended, although nothing was broken") for name in gone))
        if site.timeline.violations:
            return
        site.timeline.show("the same steps with the agents stopped")
        with disturbances.agents_stopped(site):
            stock_ms.append(disturbances.outage_ms(site, lambda: _run_steps(site, steps)))
        site.timeline.show(f"outage: {ours_ms[-1]:.0f} ms with the agents, {stock_ms[-1]:.0f} ms without")
        if not _converge(site):
            return
        disturbances.remove_bulk(site)
        if not (worse := list(checks.check_outages(ours_ms, stock_ms, detect_ms))):
            return
    _record(site, worse)


def _run_round(site: Site, steps: Round, clients: Clients, inspection: Inspection) -> None:
    site.undos.clear()
    site.outsiders.clear()
    site.loss, site.may_fail_over = ReportedLoss(), False
    with Monitor(site).running(), site.replicas.watching(), clients.running():
        _run_steps(site, steps)
        is_converged = _converge(site)
    site.effects.clear()
    if is_converged:
        _await_traffic(site)
        inspection.await_examinations()
    _record(site, (*inspection.logs(), *inspection.processes()))
    if is_converged:
        site.terminal.run("", "wait")
        _record(site, inspection.changes(clients.changes))
    else:
        _record(site, checks.check_forks(clients.changes, site.undos, site.loss))
    if not site.timeline.violations:
        try:
            testbed.delete_written_ports(LabApi(site.lab))
            if any(step.do == "bulk-change" for step in steps):
                disturbances.remove_bulk(site)
        except OvenbirdError as error:
            site.timeline.violate(Violation(checks.STATUS, f"the status is HEALTHY, but a change failed: {error}"))
        site.terminal.run("", "wait")
        _record(site, inspection.rows())


def _run_steps(site: Site, steps: Round) -> None:
    began_s = time.monotonic()
    with ThreadPoolExecutor(MAX_CONCURRENT) as pool:
        try:
            running = []
            for step in sorted(steps, key=lambda step: step.at_s):
                site.hold(began_s + step.at_s - time.monotonic())
                running.append(pool.submit(_run_step, site, step))
            for each in running:
                each.result()
        except BaseException:
            site.stopping.set()
            raise


def _run_step(site: Site, step: Step) -> None:
    if site.stopping.is_set():
        return
    hosts = {"upstream-down": (OUTSIDE,), "switch-outage": site.hosts}.get(step.do, (step.host,))
    effects = [Effect(host, step.variant.impact) for host in hosts]
    site.effects.extend(effects)
    site.timeline.show(f"begin: {step}")
    try:
        {**FAULTS, **COMMANDS, **disturbances.DISTURBANCES}[step.do](site, step)
        site.timeline.show(f"end: {step}")
    except (OvenbirdError, OSError) as error:  # another step has taken away what this one needs
        site.timeline.show(f"skipped: {step}: {error}")
    else:
        _note_effect(site, step)
    for effect in () if step.action.lasts else effects:
        site.effects.remove(effect)


def _note_effect(site: Site, step: Step) -> None:
    """Record which losses a step that has taken effect may explain."""
    if step.makes_member_forget(site.shape):
        site.loss = replace(site.loss, was_provoked=True)
    if step.may_fail_over:
        site.may_fail_over = True
    if site.shape == PAIR and step.do in DISCARDS_DISK:  # it had the only record of unreplicated changes
        site.replicas.forget(step.host)
        site.give_up_data(step.host, time.time())


def _converge(site: Site) -> bool:
    if wrong := Repair(site).run():
        message = f"not repaired {checks.CONVERGENCE_S:g} s after the last fault: {wrong}"
        site.timeline.violate(Violation(checks.CONVERGENCE, message))
    else:
        site.timeline.show("the cluster is HEALTHY")
    return not wrong


def _await_traffic(site: Site) -> None:
    """Wait until every stream has had a reply, with new probes, because workloads may have been attached again."""
    monitor, began_s = Monitor(site), time.time()
    with monitor.running():
        while (silent := monitor.silent_since(began_s)) and time.time() - began_s < checks.TRAFFIC_S:
            site.hold(POLL_S)
    if silent:
        message = f"the status is HEALTHY, but {', '.join(silent)} had no reply for {checks.TRAFFIC_S:g} s"
        site.timeline.violate(Violation(checks.STATUS, message))


def _record(site: Site, violations: Iterable[Violation]) -> None:
    for violation in violations:
        site.timeline.violate(violation)
