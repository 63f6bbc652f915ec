"""Creates the tasks that check a gateway's external addresses."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from ovenbird.agent.sections import Section
from ovenbird.agent.tasks.address_conflicts import AddressSurvey
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.gateways.address_conflicts import AddressProbing
from ovenbird.host.gateways.announcer import Announcer
from ovenbird.host.workloads.requests import MarkWatch
from ovenbird.model.cluster import Host
from ovenbird.model.records.marks import ADDRESSES_MARK


def address_section(
    host: Host, chassis: Chassis, marks: MarkWatch, announcer: Announcer, may_probe: Callable[[], bool]
) -> Section:
    """Return the tasks that probe external addresses, with their report. Routed networks have no link to probe."""
    if not host.uplinks:
        return Section({}, lambda facts: facts)
    probing = AddressProbing(host, announcer, may_probe, chassis.news)
    survey = AddressSurvey(host, chassis.news)

    async def run_surveys() -> None:
        async for values in marks.changes():
            await survey.handle(values.get(ADDRESSES_MARK, ""))

    return Section(
        {"address-probes": probing.run, "address-surveys": run_surveys},
        lambda facts: replace(facts, addresses=replace(probing.report(), survey=survey.report)),
    )
