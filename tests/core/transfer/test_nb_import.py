"""Importing another NB: which rows are imported, which are skipped, and what blocks the import."""

from typing import Any

import pytest

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.errors import Refused
from ovenbird.plan.transfer.missing_hosts import missing_host_warnings
from ovenbird.plan.transfer.nb_import import Content, plan_import

MANY = {"type": {"key": {"type": "uuid", "refTable": "Logical_Switch_Port"}, "min": 0, "max": "unlimited"}}
TEXTS = {"type": {"key": "string", "value": "string", "min": 0, "max": "unlimited"}}
KIND = {"type": {"key": {"type": "string", "enum": ["set", ["", "router"]]}}}
SCHEMA = {
    "version": "1.0.0",
    "tables": {
        "Logical_Switch": {"columns": {"name": {"type": "string"}, "ports": MANY, "other_config": TEXTS}},
        "Logical_Switch_Port": {
            "columns": {"name": {"type": "string"}, "type": KIND, "addresses": TEXTS, "dynamic_addresses": TEXTS},
            "indexes": [["name"]],
        },
        "Logical_Router": {"columns": {"name": {"type": "string"}, "options": TEXTS}},
        "Logical_Router_Port": {"columns": {"name": {"type": "string"}}, "indexes": [["name"]]},
        "Port_Group": {"columns": {"name": {"type": "string"}}, "indexes": [["name"]]},
        "Address_Set": {"columns": {"name": {"type": "string"}}, "indexes": [["name"]]},
    },
}
OVENBIRD = {"external_ids": ["map", [["ovenbird-owner", "Network/blue"]]]}


def nb(**tables: dict[str, dict[str, Any]]) -> Content:
    return Content(SCHEMA, tables)


def blockers(theirs: Content, ours: Content) -> dict[str, str]:
    with pytest.raises(Refused) as refused:
        plan_import(theirs, ours)
    return {f"{one.kind}/{one.name}": one.message for one in refused.value.problems}


def switch(name: str, *ports: str, **more: Any) -> dict[str, Any]:
    return {"name": name, "ports": ["set", [["uuid", port] for port in ports]], **more}


def test_rows_are_imported_unchanged_except_server_tables():
    theirs = nb(
        NB_Global={"g": {"nb_cfg": 7}},
        Logical_Switch={"s": switch("old", "p")},
        Logical_Switch_Port={"p": {"name": "vm"}},
    )
    found = plan_import(theirs, nb(NB_Global={"here": {}}))
    assert [(one["op"], one["uuid"], one["row"]) for one in found.operations] == [
        ("insert", "s", switch("old", "p")),
        ("insert", "p", {"name": "vm"}),
    ]
    assert (found.coming, found.here) == ({"Logical_Switch": 1, "Logical_Switch_Port": 1}, 0)


def test_existing_row_is_kept_and_gets_its_missing_set_members():
    theirs = nb(
        Logical_Switch={"s": switch("old", "p", "q")}, Logical_Switch_Port={"p": {"name": "a"}, "q": {"name": "b"}}
    )
    ours = nb(Logical_Switch={"s": switch("renamed", "p")}, Logical_Switch_Port={"p": {"name": "a"}})
    insert, mutation = plan_import(theirs, ours).operations
    assert (insert["op"], insert["uuid"]) == ("insert", "q")
    assert mutation["mutations"] == [["ports", "insert", ["set", [["uuid", "q"]]]]]
    assert plan_import(ours, ours).operations == ()


def test_rows_of_another_ovenbird_are_skipped_and_must_be_declared_if_referenced():
    port = {"p": {"name": "by-hand"}}
    theirs = nb(Logical_Switch={"b": switch("blue", "p", **OVENBIRD)}, Logical_Switch_Port=port)
    assert blockers(theirs, nb()) == {
        "Network/blue": "imported rows depend on it, but it is not declared in this cluster"
    }
    found = plan_import(theirs, nb(Logical_Switch={"b": switch("blue", **OVENBIRD)}))
    assert (found.left_out, found.coming, len(found.operations)) == (1, {"Logical_Switch_Port": 1}, 2)


def test_all_blockers_are_reported_at_once():
    key = ["map", [["requested-tnl-key", "5"]]]
    theirs = nb(
        Logical_Switch={"1": {"name": "blue", "other_config": key, "novel": 1}},
        Logical_Switch_Port={"2": {"name": "r1-net", "type": "vtep"}},
        Port_Group={"3": {"name": "pg"}},
        Strange={"4": {}},
    )
    ours = nb(
        Logical_Switch={"5": {"name": "blue", **OVENBIRD}},
        Logical_Router={"6": {"name": "r", "options": key}},
        Logical_Router_Port={"7": {"name": "r1-net"}},
        Address_Set={"8": {"name": "pg_ip4"}},
    )
    found = blockers(theirs, ours)
    assert found.keys() == {
        "NB/Logical_Switch.novel",
        "NB/Logical_Switch_Port.type=vtep",
        "NB/Strange",
        "Logical_Switch/blue",
        "port/r1-net",
        "Address_Set/pg_ip4",
        "requested-tnl-key/5",
    }
    assert "the declared object Network/blue" in found["Logical_Switch/blue"]


@pytest.mark.parametrize(
    ("addresses", "wanted"),
    [
        ("dynamic", "0a:00:00:00:00:01 dynamic"),
        ("dynamic 10.0.0.9", "0a:00:00:00:00:01 10.0.0.9"),
        (["set", ["dynamic", "unknown"]], ["set", ["0a:00:00:00:00:01 dynamic", "unknown"]]),
        ("0a:00:00:00:00:02 dynamic", "0a:00:00:00:00:02 dynamic"),
        ("router", "router"),
    ],
)
def test_port_keeps_its_dynamic_mac_address(addresses, wanted):
    port = {"name": "vm", "addresses": addresses, "dynamic_addresses": "0a:00:00:00:00:01 10.0.0.2"}
    (insert,) = plan_import(nb(Logical_Switch_Port={"p": port}), nb()).operations
    assert insert["row"]["addresses"] == wanted


@pytest.mark.parametrize(
    ("table", "kind", "options"),
    [
        ("Logical_Switch_Port", "l2gateway", {"l2gateway-chassis": "gw1"}),
        ("Logical_Switch_Port", "l2gateway", {"network_name": "physnet1"}),
        ("Logical_Router_Port", "", {"requested-chassis": "gw1"}),
    ],
)
def test_port_that_needs_a_missing_host_or_uplink_is_reported(table, kind, options):
    insert = {"op": "insert", "table": table, "row": {"type": kind, "options": ["map", list(options.items())]}}
    gateway = Host(name="gw1", address="10.0.0.1", roles=frozenset({Role.GATEWAY}), uplinks={"physnet1": "eth1"})
    (warning,) = missing_host_warnings([insert], Cluster(name="c", hosts=()))
    assert all(name in warning for name in options.values())
    assert missing_host_warnings([insert], Cluster(name="c", hosts=(gateway,))) == ()


def test_missing_hosts_and_uplinks_are_reported():
    options = ["map", [["network_name", "physnet1"]]]
    found = plan_import(
        nb(
            Logical_Switch_Port={"p": {"name": "out", "type": "localnet", "options": options}},
            Logical_Router={"r": {"name": "r", "options": ["map", [["chassis", "gw1"]]]}},
        ),
        Content({**SCHEMA, "tables": {**SCHEMA["tables"], **_with_options()}}, {}),
    )
    gateway = Host(name="gw1", address="10.0.0.1", roles=frozenset({Role.GATEWAY}), uplinks={"physnet1": "eth1"})
    hosts, physnets = missing_host_warnings(found.operations, Cluster(name="c", hosts=()))
    assert ("gw1" in hosts, "physnet1" in physnets) == (True, True)
    assert missing_host_warnings(found.operations, Cluster(name="c", hosts=(gateway,))) == ()


def _with_options() -> dict[str, Any]:
    port = SCHEMA["tables"]["Logical_Switch_Port"]
    columns = {"name": {"type": "string"}, "options": TEXTS, "type": {"type": "string"}}
    return {"Logical_Switch_Port": {**port, "columns": columns}}


@pytest.mark.parametrize(
    ("version", "port", "tag_request"),
    [
        ("7.18.0", {"tag": 7}, 7),
        ("7.18.0", {"tag": 7, "tag_request": 0}, 7),
        ("7.18.0", {"tag": 7, "tag_request": 8}, 8),
        ("7.18.0", {"tag": 7, "tag_request": 0, "parent_name": "vm"}, 0),
        ("7.18.0", {}, None),
        ("7.11.0", {"tag": 7}, None),
    ],
)
def test_a_port_keeps_its_vlan_where_northd_clears_unrequested_tags(version, port, tag_request):
    columns = dict.fromkeys(("name", "tag", "tag_request", "parent_name"), TEXTS)
    ours = Content({"version": version, "tables": {"Logical_Switch_Port": {"columns": columns}}}, {})
    (insert,) = plan_import(nb(Logical_Switch_Port={"p": {"name": "p", **port}}), ours).operations
    assert (insert["row"].get("tag"), insert["row"].get("tag_request")) == (port.get("tag"), tag_request)


def test_port_that_requests_a_fully_qualified_name_is_reported_with_the_setting_that_binds_it():
    row = {"name": "vm", "options": ["map", [["requested-chassis", "n1.example.org"]]]}
    operations = [{"op": "insert", "table": "Logical_Switch_Port", "row": row}]
    host = Host(name="n1", address="10.0.0.1", roles=frozenset({Role.COMPUTE}))
    (warning,) = missing_host_warnings(operations, Cluster(name="c", hosts=(host,)))
    assert "`hostname: n1.example.org` in Host/n1" in warning
    assert "gateway" not in warning
