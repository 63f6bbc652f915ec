"""Has a gateway probe automatically allocated external addresses for conflicts before they are stored.

Probing must never make an apply fail: an address that cannot be probed in time is allocated with a warning.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from ovenbird.api.operations.host_requests import RequestKind, request_from_hosts
from ovenbird.controller.store.event_log import current_requester
from ovenbird.controller.store.proposals import ApplyOutcome
from ovenbird.controller.store.store import Store
from ovenbird.model.addresses import Range, format_address
from ovenbird.model.cluster import Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.records.marks import ADDRESSES_MARK
from ovenbird.model.reports.address_conflicts import (
    MAX_SURVEY_ADDRESSES,
    SURVEY_PASSES,
    SURVEY_PROBES_PER_S,
    SurveyedNetwork,
    SurveyReport,
    SurveyRequest,
)
from ovenbird.model.reports.facts import HostFacts, State
from ovenbird.model.reports.heartbeat import is_silent
from ovenbird.plan.admission.address_conflicts import Candidates, ProbeRequired, ProbeResults
from ovenbird.plan.gateways.requirements import BRIDGE, OVS_VSWITCHD, UPLINK

SEARCH_TIMEOUT_S = 10.0
"""No survey starts once the earlier ones of an apply have taken this long."""
RESPONSE_TIMEOUT_S = 2.0
"""How long a gateway may take to respond, in addition to the time for sending its probes."""
BUSY_S = 0.1
SURVEY = RequestKind(
    mark=ADDRESSES_MARK,
    started_text="probed external addresses",
    finished_text="finished probing external addresses",
    busy_message="addresses are being probed for another change",
)


@dataclass(slots=True)
class _Search:
    """The probing state of one apply."""

    until_s: float
    failed: dict[str, str] = field(default_factory=dict)
    """Gateway -> why it is not used again."""


class FreeAddresses:
    """Probes addresses for the applies on one central host. One survey runs at a time; waiters share its result."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._lock = asyncio.Lock()
        self._latest = ProbeResults()

    async def probing(self, apply: Callable[[ProbeResults], Awaitable[ApplyOutcome]]) -> ApplyOutcome:
        """Call `apply` with the probe results so far, and again after each survey that it requests."""
        probed, search = ProbeResults(), None
        while True:
            seen, began_s = self._latest, time.monotonic()
            try:
                return await apply(probed)
            except ProbeRequired as unprobed:
                wanted = unprobed.wanted
            search = search or _Search(began_s + SEARCH_TIMEOUT_S)
            search.until_s += time.monotonic() - began_s  # the validation of a large change takes seconds
            async with self._lock:
                if self._latest is not seen and time.monotonic() < search.until_s:
                    probed = probed.merged(self._latest)
                else:
                    # Use a separate task, so that its writes are not logged as the user's changes.
                    probed = probed.merged(await asyncio.create_task(self._probe(wanted, search)))

    async def _probe(self, wanted: Sequence[Candidates], search: _Search) -> ProbeResults:
        """Return the result of one survey, or the networks that cannot be probed."""
        current_requester.set(None)
        hosts = {each.name: self._gateway(each.network.physnet, search) for each in wanted}
        if given_up := {each.name: self._unavailable_reason(each, search) for each in wanted if not hosts[each.name]}:
            return ProbeResults(given_up=given_up)
        if time.monotonic() >= search.until_s:
            return ProbeResults(given_up=dict.fromkeys(hosts, f"probing took more than {SEARCH_TIMEOUT_S:.0f} s"))
        host = hosts[wanted[0].name]
        asked = list(_limited(each for each in wanted if hosts[each.name] == host))
        try:
            report = await self._request_survey(host, asked)
        except OvenbirdError as error:
            if error.code != "busy":
                return ProbeResults(given_up=dict.fromkeys(hosts, error.message))
            await asyncio.sleep(BUSY_S)
            return ProbeResults()
        if report is None or report.trouble:
            search.failed[host] = f"{host}: {report.trouble}" if report else f"{host} did not respond"
            return ProbeResults()
        self._latest = ProbeResults(is_free={each.name: self._free(each, report) for each in asked})
        return self._latest

    async def _request_survey(self, host: str, asked: Sequence[Candidates]) -> SurveyReport | None:
        order = partial(SurveyRequest, host=host, networks=tuple(map(_surveyed, asked)))
        timeout_s = (
            RESPONSE_TIMEOUT_S + SURVEY_PASSES * sum(len(each.addresses) for each in asked) / SURVEY_PROBES_PER_S * 1.5
        )
        return (await request_from_hosts(self._store, SURVEY, order, [host], _survey, timeout_s=timeout_s))[host]

    def _free(self, asked: Candidates, report: SurveyReport) -> dict[int, bool]:
        """Return whether each address is free. Ignore our own routers, which briefly answer for deleted addresses."""
        taken = report.taken.get(asked.name, {})
        foreign = {address for address, mac in taken.items() if not self._store.inventory.mac_owners(mac)}
        return {address: format_address(address) not in foreign for address in asked.addresses}

    def _gateways(self, physnet: str) -> list[str]:
        hosts = self._store.cluster.hosts
        return [host.name for host in hosts if Role.GATEWAY in host.roles and physnet in host.uplinks]

    def _gateway(self, physnet: str, search: _Search) -> str:
        """Return the gateway with the fewest faults that can probe on a physical network; "" if there is none."""
        faults = {}
        for name in self._gateways(physnet):
            node = self._store.state.nodes.get(name)
            if node is None or name in search.failed or is_silent(node.age_s(time.time())):
                continue
            findings = node.facts.fitness.by_physnet().get(physnet, {})
            bad = {what for what, each in findings.items() if each.state is State.BAD}
            if node.facts.addresses is not None and bad.isdisjoint((UPLINK, BRIDGE, OVS_VSWITCHD)):
                faults[name] = len(bad)
        return min(faults, key=faults.__getitem__, default="")

    def _unavailable_reason(self, wanted: Candidates, search: _Search) -> str:
        physnet = wanted.network.physnet
        gateways = self._gateways(physnet)
        failed = "; ".join(search.failed[name] for name in gateways if name in search.failed)
        return failed or (f"no gateway can probe on physical network {physnet}" if gateways else "")


def _survey(facts: HostFacts) -> SurveyReport | None:
    return facts.addresses.survey if facts.addresses else None


def _limited(wanted: Iterable[Candidates]) -> Iterator[Candidates]:
    """Yield as many candidates as fit in one request."""
    remaining = MAX_SURVEY_ADDRESSES
    for each in wanted:
        if remaining > 0:
            yield Candidates(each.name, each.network, each.addresses[:remaining])
        remaining -= len(each.addresses)


def _surveyed(wanted: Candidates) -> SurveyedNetwork:
    ranges: list[Range] = []
    for address in sorted(wanted.addresses):
        first = ranges.pop().first if ranges and ranges[-1].last == address - 1 else address
        ranges.append(Range(first, address))
    network = wanted.network
    return SurveyedNetwork(
        name=wanted.name,
        physnet=network.physnet,
        vlan=network.vlan or 0,
        cidr=network.cidr,
        ranges=tuple(map(str, ranges)),
    )
