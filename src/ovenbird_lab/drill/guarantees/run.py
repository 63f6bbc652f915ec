"""Measures the cells of one lab, with the streams of the other drills and the connections of `drill connections`."""

import contextlib
import itertools
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from ovenbird.model.errors import OvenbirdError, Refused, Timeout
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.connections.run import MIN_AGE_S
from ovenbird_lab.drill.connections.site import FIRST_PORT, READY_S
from ovenbird_lab.drill.connections.traffic import Endpoint, survivors
from ovenbird_lab.drill.guarantees.site import Site
from ovenbird_lab.drill.guarantees.table import (
    DRAIN,
    FAULT_LIMIT_MS,
    LOSS_LIMIT_MS,
    NO_DATABASES,
    UPLINK_LOSSY,
    Case,
    Cell,
    Impact,
)
from ovenbird_lab.drill.guarantees.testbed import TENANTS
from ovenbird_lab.drill.guarantees.truth import is_healthy, status_error
from ovenbird_lab.drill.load.load import Load
from ovenbird_lab.drill.record.outage import Record, loss, until_last_loss
from ovenbird_lab.drill.report import environment
from ovenbird_lab.drill.run.cluster_settings import moving_on_loss
from ovenbird_lab.lab.faults import inject
from ovenbird_lab.lab.node import Node, Workload
from ovenbird_lab.lab.topology import OUTSIDE

INTERVAL_MS = 200
CONNECTIONS = 4
"""For each service of each router."""
RESUME_S = STATUS_S = 30.0
STEADY_NS = 1_000_000_000
PREEMPT_S = 5.0
"""How long traffic is watched after a return without the databases, because nothing then reports a move."""
QUIET_S, POLL_S = 2.0, 0.5
_source_ports = itertools.count(FIRST_PORT, CONNECTIONS)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Window:
    """What was seen while a case lasted. Its packets are counted once the load has stopped."""

    case: Case
    began_ns: int
    ended_ns: int
    silent: set[str]
    survived: Mapping[str, int]
    status_error: str


def run_case(site: Site, case: Case) -> list[Cell]:
    """Bring about an event under traffic, and undo it. Return its cell, and that of the return if there was one."""
    with moving_on_loss(site.lab) if case.event == UPLINK_LOSSY else contextlib.nullcontext():
        return _measure(site, case)


def _measure(site: Site, case: Case) -> list[Cell]:
    site.settle()
    is_limit_reported = case.limit is not None and case.limit.cause in site.reported_limits()
    load = Load(site.lab, tuple(site.testbed.streams()), interval_ms=INTERVAL_MS)
    with load, _endpoints(site) as endpoints:
        if silent := load.wait_flowing(timeout_s=RESUME_S):
            raise Timeout(f"no traffic before the event: {', '.join(silent)}", subject=case.name)
        opened = _open_connections(site, endpoints)
        windows = list(_Run(site, load, list(endpoints.values())).windows(case))
        records, _ = load.stop()

    cells = []
    for window in windows:
        routers = _impacts(records, window, opened)
        cell = Cell(case=window.case, routers=routers, status_error=window.status_error, machine=environment.summary())
        cell = replace(cell, commit=environment.commit())
        cells.append(replace(cell, was_refused=len(windows) == 1, is_limit_reported=is_limit_reported))
        opened = window.survived
    return cells


@dataclass(frozen=True, slots=True)
class _Run:
    """One event and its return."""

    site: Site
    load: Load
    endpoints: Sequence[Endpoint]

    def windows(self, case: Case) -> Iterator[_Window]:
        """Yield what was seen during the event, and during the return unless the event was refused."""
        site, faults = self.site, self.site.faults(case.event)
        with contextlib.ExitStack() as condition:
            condition.enter_context(site.under(case.condition))
            time.sleep(max(MIN_AGE_S.values()))  # after a drain, another standby needs the connections
            began_ns = time.time_ns()
            try:
                inject(faults)
            except Refused:
                if case.event != DRAIN:
                    raise
                yield self._observe(case, began_ns, self._await_traffic(time.time_ns()))
                return
            for fault in faults:
                fault.verify_injected(timeout_s=READY_S)
            if case.event == UPLINK_LOSSY:
                site.wait_left(timeout_s=LOSS_LIMIT_MS / 1000)
            if case.event in (DRAIN, UPLINK_LOSSY):
                site.wait_handed_over()
            yield self._observe(case, began_ns, self._await_traffic(time.time_ns(), case.is_excused))

            began_ns, silent = time.time_ns(), set()
            for fault in faults:
                fault.heal()
            if case.condition == NO_DATABASES:
                site.wait_for_copies()
                silent = self._await_traffic(time.time_ns() + int(PREEMPT_S * 1e9))
                condition.close()
            site.bring_back()
            yield self._observe(replace(case, is_return=True), began_ns, silent | self._await_traffic(time.time_ns()))

    def _await_traffic(self, since_ns: int, is_excused: Callable[[str], bool] = lambda _router: False) -> set[str]:
        """Wait until every stream has had a reply well after this time, and return those that have had none."""
        for _ in attempts(RESUME_S, POLL_S / 2):
            replies_ns = self.load.last_replies_ns()
            silent = {name for name, at_ns in replies_ns.items() if at_ns < since_ns + STEADY_NS}
            is_late = time.time_ns() - since_ns > FAULT_LIMIT_MS * 1e6
            if all(is_late and is_excused(_router(name)) for name in silent):
                break
        return silent

    def _observe(self, case: Case, began_ns: int, silent: set[str]) -> _Window:
        stopped = set(map(_router, silent))
        for _ in attempts(STATUS_S, POLL_S):
            status = None
            with contextlib.suppress(OvenbirdError):
                status = self.site.api.get("/v1/status")
            error = status_error(status, case, self.site.testbed.victim, stopped)
            if not error or (stopped and is_healthy(status)):  # a later answer cannot make up for that one
                break
        counts = survivors(self.endpoints, quiet_s=QUIET_S, bulk_bytes=0)
        return _Window(
            case=case,
            began_ns=began_ns,
            ended_ns=time.time_ns(),
            silent=silent,
            survived={router: count.survived for router, count in counts.items()},
            status_error=error,
        )


@contextlib.contextmanager
def _endpoints(site: Site) -> Iterator[dict[str, Endpoint]]:
    compute = site.lab.node(site.testbed.compute)
    places: list[Node | Workload] = [site.lab.outside]
    places += (compute.workload(tenant.client) for tenant in TENANTS.values())
    with contextlib.ExitStack() as stack:
        yield {place.name: stack.enter_context(contextlib.closing(Endpoint(place))) for place in places}


def _open_connections(site: Site, endpoints: Mapping[str, Endpoint]) -> Mapping[str, int]:
    """Open the connections that need state on the gateway, and return their number by router."""
    opened = {}
    for router, tenant in TENANTS.items():
        ends = [(OUTSIDE, tenant.balancer), *((tenant.client, address) for address in site.testbed.targets.values())]
        for client, address in ends:
            endpoints[client].open(router, address, CONNECTIONS, first_port=next(_source_ports))
        opened[router] = CONNECTIONS * len(ends)
    return opened


def _impacts(records: Sequence[Record], window: _Window, opened: Mapping[str, int]) -> dict[str, Impact]:
    losses: dict[str, list[tuple[bool, float, str]]] = {}
    for record in records:
        # An outage that lasts from the event into the return counts from the repair.
        inside = replace(record, sent=[request for request in record.sent if request[1] >= window.began_ns])
        router, _, service = record.name.partition("/")
        is_partial = window.case.event == UPLINK_LOSSY and not window.case.is_return
        lost_ms = (until_last_loss if is_partial else loss)(inside, window.began_ns, window.ended_ns).ms
        losses.setdefault(router, []).append((record.name in window.silent, lost_ms, service))
    impacts = {}
    for router, services in losses.items():
        is_silent, lost_ms, service = max(services)
        connections = opened.get(router, 0)
        impacts[router] = Impact(
            outage_ms=None if is_silent else round(lost_ms),
            service=service,
            connections=connections,
            survived=min(connections, window.survived.get(router, 0)),
        )
    return impacts


def _router(stream: str) -> str:
    return stream.partition("/")[0]
