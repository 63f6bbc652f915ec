"""The SB rows that a restore inserts for the hosts that have survived."""

from ovenbird.plan.backups.sb_seed import RESTORED_KEY, seed_rows
from ovenbird.plan.gateways.order.assignment import schedule
from ovenbird.plan.gateways.requirements import RouterNeed
from ovenbird.plan.objects.rows import Gateway, Placement


def port(name: str, chassis: str, kind: str = "") -> dict:
    return {"logical_port": name, "type": kind, "chassis": chassis, "up": True, "tunnel_key": 7}


BACKUP = {
    "Chassis": {f"old-{name}": {"name": name, "encaps": {f"encap-{name}"}} for name in ("h1", "n1", "n2", "n3")},
    "Encap": {f"encap-{name}": {"ip": f"10.0.0.{at}"} for at, name in enumerate(("h1", "n1", "n2", "n3"), start=1)},
    "Datapath_Binding": {"blue": {"tunnel_key": 5}},
    "MAC_Binding": {},
    "Port_Binding": {
        "cr": port("cr", "old-h1", "chassisredirect"),
        **{f"on-{name}": port(f"on-{name}", f"old-{name}") for name in ("h1", "n1", "n2", "n3")},
    },
}


def test_only_declared_hosts_with_their_old_address_get_a_chassis_and_their_bindings():
    addresses = {"h1": "10.0.0.1", "n1": "10.0.0.2", "n2": "10.0.0.99"}
    rows = {(table, uuid): row for table, uuid, row in seed_rows(BACKUP, addresses, {"h1": "new-h1"})}
    assert {key for key in rows if key[0] in ("Chassis", "Encap")} == {("Chassis", "old-n1"), ("Encap", "encap-n1")}
    assert RESTORED_KEY in rows["Chassis", "old-n1"]["external_ids"]
    assert rows["Datapath_Binding", "blue"] == {"tunnel_key": 5}
    ports = {uuid: (row["tunnel_key"], row["chassis"], row["up"]) for (_, uuid), row in rows.items() if "up" in row}
    unbound = dict.fromkeys(("on-h1", "on-n2", "on-n3"), (7, None, False))
    assert ports == {"cr": (7, "new-h1", True), "on-n1": (7, "old-n1", True), **unbound}


def test_router_without_an_order_starts_on_the_gateway_that_already_serves_it():
    gateways = [Gateway(name=name, physnets=frozenset({"ext"})) for name in ("g1", "g2")]
    for active, first in (("g2", "g2"), (None, "g1"), ("gone", "g1")):
        placed = schedule([RouterNeed(name="r1", physnet="ext")], gateways, Placement(), active_gateways={"r1": active})
        assert (placed.placement.first("r1"), len(placed.placement.routers["r1"])) == (first, 2)
