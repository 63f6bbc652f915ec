"""Reads the chassis, gateway ports and provider switches of any OVN, for `ovenbird check`."""

from collections.abc import Iterator, Mapping
from typing import Any

from ovenbird.ovsdb import Client, Row, Transaction
from ovenbird.plan.diagnosis.topology import ChassisView, GatewayPort, SwitchView

MAPPINGS = "ovn-bridge-mappings"
Selects = tuple[tuple[str, tuple[tuple[str, str, Any], ...], tuple[str, ...]], ...]
"""Table, conditions, columns."""

SB_TABLES: Selects = (("Chassis", (), ("name", "other_config", "encaps")), ("Encap", (), ("type",)))
NB_TABLES: Selects = (
    ("Logical_Router", (), ("name", "options", "ports")),
    ("Logical_Router_Port", (), ("name", "options", "gateway_chassis", "ha_chassis_group")),
    ("Gateway_Chassis", (), ("chassis_name",)),
    ("HA_Chassis_Group", (), ("name", "ha_chassis")),
    ("HA_Chassis", (), ("chassis_name",)),
    ("Logical_Switch", (), ("name", "ports")),
    ("Logical_Switch_Port", (("type", "==", "localnet"),), ("options",)),
    ("Logical_Switch_Port", (("type", "==", "router"),), ("options",)),
    ("Logical_Switch_Port", (("type", "==", "l2gateway"),), ("options",)),
)


async def read_chassis(sb: Client, *, timeout_s: float) -> dict[str, ChassisView]:
    """Return the chassis by name. Raises `OvsdbError`."""
    return parse_chassis(*await select_rows(sb, SB_TABLES, timeout_s))


async def read_ports_and_switches(
    nb: Client, *, timeout_s: float
) -> tuple[tuple[GatewayPort, ...], tuple[SwitchView, ...]]:
    """Return the gateway ports, and the switches that connect to physical networks. Raises `OvsdbError`."""
    *of_ports, l2gateways = await select_rows(nb, NB_TABLES, timeout_s)
    switches, localnets = of_ports[5:7]
    return tuple(gateway_ports(*of_ports)), tuple(parse_switches(switches, {**localnets, **l2gateways}))


async def select_rows(client: Client, selects: Selects, timeout_s: float) -> list[dict[str, Row]]:
    """Return the rows of each select, by UUID."""
    txn = Transaction()
    for table, where, columns in selects:
        txn.select(table, where=where, columns=list(columns))
    result = await client.transact(txn, timeout_s=timeout_s)
    return [{row.uuid: row for row in result.rows(at)} for at in range(len(selects))]


def parse_chassis(chassis: Mapping[str, Row], encaps: Mapping[str, Row]) -> dict[str, ChassisView]:
    """Return the chassis of SB by name."""
    return {
        row["name"]: ChassisView(
            name=row["name"],
            mappings=dict(
                pair.split(":", 1) for pair in row["other_config"].get(MAPPINGS, "").split(",") if ":" in pair
            ),
            encapsulations=frozenset(encaps[uuid]["type"] for uuid in row["encaps"] if uuid in encaps),
        )
        for row in chassis.values()
    }


def gateway_ports(
    routers: Mapping[str, Row],
    ports: Mapping[str, Row],
    gateway_chassis: Mapping[str, Row],
    groups: Mapping[str, Row],
    members: Mapping[str, Row],
    switches: Mapping[str, Row],
    localnets: Mapping[str, Row],
    peers: Mapping[str, Row],
) -> Iterator[GatewayPort]:
    """Yield the NB router ports that have gateway chassis, in any of the forms that OVN has for them."""
    reached = _physnets_by_router_port(switches, localnets, peers)
    for router in sorted(routers.values(), key=lambda row: str(row["name"])):
        for port in (ports[uuid] for uuid in sorted(router["ports"]) if uuid in ports):
            group = groups.get(port["ha_chassis_group"] or "")
            in_group = [members[uuid]["chassis_name"] for uuid in (group["ha_chassis"] if group else ())]
            direct = [gateway_chassis[uuid]["chassis_name"] for uuid in port["gateway_chassis"]]
            redirect = port["options"].get("redirect-chassis", "")
            if group or direct or redirect:
                yield GatewayPort(
                    name=port["name"],
                    router=router["name"],
                    listed=tuple(sorted(in_group or direct)),
                    physnets=reached.get(port["name"], frozenset()),
                    has_group=group is not None,
                    group=group["name"] if group else "",
                    has_gateway_chassis=bool(direct),
                    redirect_chassis=redirect,
                    pinned_to=router["options"].get("chassis", ""),
                )


def parse_switches(switches: Mapping[str, Row], leading: Mapping[str, Row]) -> Iterator[SwitchView]:
    """Yield the switches that connect to physical networks. `leading` holds the localnet and l2gateway ports."""
    for switch in sorted(switches.values(), key=lambda row: str(row["name"])):
        physnets = [leading[uuid]["options"].get("network_name", "") for uuid in switch["ports"] if uuid in leading]
        if physnets:
            yield SwitchView(name=switch["name"], physnets=tuple(sorted(physnets)))


def _physnets_by_router_port(
    switches: Mapping[str, Row], localnets: Mapping[str, Row], peers: Mapping[str, Row]
) -> dict[str, frozenset[str]]:
    found: dict[str, frozenset[str]] = {}
    for switch in switches.values():
        physnets = frozenset(
            localnets[uuid]["options"].get("network_name", "") for uuid in switch["ports"] if uuid in localnets
        )
        for uuid in switch["ports"] if physnets else ():
            if uuid in peers:
                found[peers[uuid]["options"].get("router-port", "")] = physnets
    return found
