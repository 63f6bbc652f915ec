"""Finds the floods that approach the 4,096 resubmits that Open vSwitch allows for one packet. Pure.

A host runs the egress pipeline of a broadcast once for each of its ports in the network, and then the ingress pipeline
of each router among them. Above the limit, it drops the packet for all of them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping

from ovenbird.model.objects.kinds import Port, Router
from ovenbird.plan.diagnosis.topology import Weakness, warning
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.inventory import InventoryView

MAX_WORKLOADS = 250
"""Of one network on one host."""
MAX_ROUTERS = 120
"""On one external network."""
_DOCS = "see `ovenbird docs networks#size-limits`"


def flood_findings(view: InventoryView, places: Mapping[str, str]) -> Iterator[Weakness]:
    """Yield a finding for each flood. `places` maps the ports of running workloads to their hosts."""
    workloads = Counter((spec.network, host) for port, host in places.items() if (spec := view.spec(Port, port)))
    for (network, host), count in sorted(workloads.items()):
        if count > MAX_WORKLOADS:
            message = (
                f"{host} runs {count} of its workloads; with more than {MAX_WORKLOADS} on one host, Open vSwitch may "
                "drop the network's broadcast and multicast frames there"
            )
            hint = f"move workloads to other hosts, or divide the network; {_DOCS}"
            yield warning("flood.workloads", f"Network/{network}", message, hint)
    routers = (each for each in view.of_kind("Router").values() if isinstance(each.spec, Router))
    ports = Counter(port.network for each in routers for port in gateway_ports_of(each))
    for network, count in sorted(ports.items()):
        if count > MAX_ROUTERS:
            message = (
                f"it has {count} gateway ports; with more than {MAX_ROUTERS}, Open vSwitch may drop its broadcasts, so "
                "that routers miss a new MAC address of the upstream router"
            )
            hint = f"divide the routers among external networks on different VLANs; {_DOCS}"
            yield warning("flood.routers", f"ExternalNetwork/{network}", message, hint)
