"""The ports, routers and networks that other systems created, for `describe` and `trace`."""

from ovenbird.api.gateways.schemas import GatewayPort
from ovenbird.api.objects.objects import gateway_port_json, rows_json
from ovenbird.api.objects.schemas import ForeignObject
from ovenbird.api.objects.workloads import where_bound
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Unavailable, UserError
from ovenbird.ovsdb import OvsdbError, Transaction
from ovenbird.plan.gateways.foreign.lists import GatewayList
from ovenbird.plan.northbound.view import ActualRow
from ovenbird.plan.trace.foreign import TABLES, ForeignNetworks, label_of

READ_S = 3.0


async def foreign_networks(service: ControllerService) -> ForeignNetworks:
    """Return the rows of other systems, with the few columns that the controller does not monitor."""
    txn = Transaction()
    txn.select("Logical_Switch_Port", where=[("dynamic_addresses", "!=", None)], columns=["dynamic_addresses"])
    txn.select("Logical_Router", columns=["load_balancer"])
    try:
        found = await service.nb.client.transact(txn, timeout_s=READ_S)
    except OvsdbError as error:
        raise Unavailable(f"NB: {error}", code="nb_unavailable", hint="see `ovenbird status`") from None
    dynamic = {row.uuid: row["dynamic_addresses"] for row in found.rows(0)}
    return ForeignNetworks(service.nb.index, dynamic, {row.uuid: row["load_balancer"] for row in found.rows(1)})


async def describe_foreign(service: ControllerService, kind: str, name: str) -> ForeignObject:
    """Return a foreign port, router or network. Raises UserError `not_found`."""
    networks = await foreign_networks(service)
    row = networks.named(kind, name) if kind in TABLES else None
    if row is None:
        raise UserError(f"no other system has a {kind} named {name}", code="not_found", subject=f"{kind}/{name}")
    found: ForeignObject = {"kind": kind, "name": row.columns["name"], "label": label_of(row), "rows": rows_json([row])}
    if kind == "Router":
        own = [*networks.children(row, "ports", "Logical_Router_Port"), *networks.children(row, "nat", "NAT")]
        return found | {"legs": _gateway_ports(service, row), "rows": rows_json([row, *own])}
    if kind == "Network":
        return found
    switch = networks.parent(row)
    return found | {
        "network": switch.columns["name"] if switch is not None else "",
        "addresses": [address for _, address in networks.addresses(row)],
        "external_addresses": networks.external_addresses(row),
        "host": (await where_bound(service, row.columns["name"]))["host"],
    }


def _gateway_ports(service: ControllerService, router: ActualRow) -> list[GatewayPort]:
    view, homes, active = service.gateways.foreign, service.store.state.homes, service.sb.carriers()
    return [
        gateway_port_json(
            service,
            name,
            router_port=port.port,
            address=next(iter(port.networks), "").partition("/")[0],
            active=active.get(port.binding),
            preferred=homes[name].gateway if view.is_on and name in homes else port.gateways.owner_order[0],
            gateways=_priorities(port.gateways),
        )
        for name, port in view.everything().items()
        if port.router == router.columns["name"]
    ]


def _priorities(gateways: GatewayList) -> list[tuple[str, int]]:
    by_host = {each.host: each.priority for each in gateways.members if not each.is_removed}
    return [(host, by_host[host]) for host in gateways.order]
