"""The findings of `ovenbird check` about the high availability of foreign routers. Pure. All are warnings.

| rule | finds |
|---|---|
| foreign_router.unmanaged | `manage_foreign_routers` is off, so they stay on a gateway whose uplink fails |
| foreign_router.single | their owner has listed only one gateway |
| foreign_router.unprobed | no ExternalNetwork names their upstream router, so only the carrier is checked |
"""

from collections.abc import Collection, Iterable, Iterator

from ovenbird.model.problems import first_few
from ovenbird.plan.diagnosis.topology import Weakness, warning
from ovenbird.plan.gateways.foreign.lists import ForeignPort
from ovenbird.plan.gateways.foreign.states import probed_next_hops
from ovenbird.plan.objects.inventory import InventoryView

_DOCS = "see `ovenbird docs foreign-routers`"


def foreign_router_findings(
    ports: Collection[ForeignPort], inventory: InventoryView, *, are_managed: bool
) -> Iterator[Weakness]:
    """Yield at most one finding of each rule per physical network."""
    for physnet in sorted({port.physnet for port in ports}):
        there = [port for port in ports if port.physnet == physnet]
        if not are_managed:
            message = f"{_names(there)}: not moved when an uplink fails or a gateway is drained"
            yield warning("foreign_router.unmanaged", physnet, message, f"set `manage_foreign_routers`; {_DOCS}")
        elif names := _names(port for port in there if not probed_next_hops(port, inventory)):
            message = f"{names}: the upstream router is not probed, so only a lost carrier causes a failover"
            hint = f"declare an ExternalNetwork with their subnet and upstream router; {_DOCS}"
            yield warning("foreign_router.unprobed", physnet, message, hint)
        if names := _names(port for port in there if len(port.gateways.owner_order) == 1):
            hint = "add a gateway in the system that created them"
            yield warning("foreign_router.single", physnet, f"{names}: only one gateway, so there is no standby", hint)


def _names(ports: Iterable[ForeignPort]) -> str:
    names = [port.label or port.name for port in ports]
    return first_few(names) if names else ""
