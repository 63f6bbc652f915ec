"""Probes addresses once, before they are allocated (`api/objects/address_conflicts.py`).

Probes enter the provider bridge through its local port, so foreign routers on the same gateway receive them too.
"""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack, closing
from itertools import islice

from ovenbird.host.wire.arp_probe import ArpSocket, Target
from ovenbird.host.workloads.requests import RequestHandler
from ovenbird.model.addresses import format_address, parse_range
from ovenbird.model.cluster import Host
from ovenbird.model.reports.address_conflicts import (
    MAX_SURVEY_ADDRESSES,
    SURVEY_PASSES,
    SURVEY_PROBES_PER_S,
    SurveyedNetwork,
    SurveyReport,
    SurveyRequest,
)
from ovenbird.plan.gateway_host.announcing.address_conflicts import control_addresses

BURST = 25
REPLY_WAIT_S = 0.15
"""Time to wait for replies after each pass."""

Replies = dict[tuple[str, Target], set[str]]
"""Physical network and target -> MAC addresses that replied."""


class AddressSurvey(RequestHandler[SurveyRequest, SurveyReport]):
    """Runs the address surveys that are requested of one gateway."""

    def __init__(self, host: Host, news: asyncio.Event) -> None:
        super().__init__(SurveyRequest, news)
        self._host = host

    async def _execute(self, request: SurveyRequest) -> SurveyReport | None:
        if request.host != self._host.name:
            return None
        try:
            wanted = {network: _addresses(network) for network in request.networks}
            answers = await _probe(
                self._host,
                [
                    (network.physnet, Target(address, network.vlan))
                    for network, addresses in wanted.items()
                    for address in dict.fromkeys((*control_addresses(network.cidr), *addresses))
                ],
            )
        except (OSError, ValueError) as error:
            return SurveyReport(id=request.id, trouble=str(error))
        return SurveyReport(
            id=request.id, taken={each.name: _addresses_in_use(each, wanted[each], answers) for each in wanted}
        )


def _addresses(network: SurveyedNetwork) -> list[str]:
    numbers = (number for first, last in map(parse_range, network.ranges) for number in range(first, last + 1))
    return [format_address(number) for number in islice(numbers, MAX_SURVEY_ADDRESSES)]


async def _probe(host: Host, targets: Sequence[tuple[str, Target]]) -> Replies:
    answers: Replies = defaultdict(set)
    with ExitStack() as stack:
        physnets = {physnet for physnet, _ in targets}
        bridges = {each: stack.enter_context(closing(ArpSocket(host.bridge(each)))) for each in physnets}

        async def listen(for_s: float) -> None:
            await asyncio.sleep(for_s)
            for physnet, bridge in bridges.items():
                for target, mac in bridge.answers():
                    answers[physnet, target].add(mac.hex(":"))

        for _ in range(SURVEY_PASSES):
            for count, (physnet, target) in enumerate(targets, 1):
                bridges[physnet].send(target)
                if count % BURST == 0:
                    await listen(BURST / SURVEY_PROBES_PER_S)
            await listen(REPLY_WAIT_S)
    return answers


def _addresses_in_use(network: SurveyedNetwork, addresses: Sequence[str], answers: Replies) -> dict[str, str]:
    """Return the MAC address that replied for each address, ignoring ARP proxies."""

    def macs(address: str) -> set[str]:
        return answers.get((network.physnet, Target(address, network.vlan)), set())

    controls = [macs(address) for address in control_addresses(network.cidr)]
    proxies = set.intersection(*controls) if controls else set()
    return {address: min(owners) for address in addresses if (owners := macs(address) - proxies)}
