"""Enumerates changes to what a running site consists of. It asks the schemas and the system, never Ovenbird's code."""

import json
import re
import shlex
from dataclasses import dataclass

NB = ("unix:/run/ovn/ovnnb_db.sock", "OVN_Northbound")
SB = ("unix:/run/ovn/ovnsb_db.sock", "OVN_Southbound")
CONF = ("unix:/run/openvswitch/db.sock", "Open_vSwitch")
APPLIED = {
    NB: "ovn-nbctl --timeout=3 --wait=hv sync",
    SB: "ovn-nbctl --timeout=3 --wait=hv sync",
    CONF: "ovs-vsctl -t 3 set Open_vSwitch . external_ids:drift=$$; ovs-appctl -T 3 revalidator/purge",
}
RESTART = "kill -9 $(cat /run/openvswitch/ovs-vswitchd.pid)"
REINSTALL = "kill -9 $(cat /run/ovn/ovn-controller.pid)"


@dataclass(frozen=True)
class Change:
    """Two shell scripts for one host."""

    host: str
    name: str
    do: str
    undo: str = ":"


def output(site, host, script):
    return site.lab.node(host).run(["sh", "-ec", script], timeout_s=30).checked(subject=script).stdout


def _transact(database, operation):
    return shlex.join(["ovsdb-client", "transact", database[0], json.dumps([database[1], operation])])


def _items(value):
    return value[1] if isinstance(value, list) and value[0] in ("set", "map") else [value]


def _other_atom(base, present):
    base = base if isinstance(base, dict) else {"type": base}
    least = base.get("minInteger", 0)
    choices = {"boolean": [False, True], "integer": [min(least + 7, base.get("maxInteger", 1 << 30)), least]}
    choices["string"] = ["drift"]
    found = _items(base["enum"]) if "enum" in base else choices.get(base["type"], [])
    return [one for one in found if one not in present][:1]


def _other_values(kind, value):
    """Yield a label and a value for each way to change a column."""
    kind, items = kind if isinstance(kind, dict) else {"key": kind}, _items(value)
    if "value" in kind:
        for key, old in (pair for pair in items if not str(pair[0]).startswith("ct-zone")):
            rest = [pair for pair in items if pair[0] != key]
            yield f":{key} removed", ["map", rest]
            if old in ("true", "false") or len(items) == 1:
                for new in _other_atom(kind["value"], [old]):
                    yield f":{key}={new}", ["map", [*rest, [key, new]]]
    elif items and kind.get("min", 1) == 0:
        yield " cleared", ["set", []]
    else:
        yield from ((f"={new}", new) for new in _other_atom(kind["key"], items))


def _rows(site, host, database, kind_of):
    """Yield the changes to one row of each kind. `kind_of` returns None for a row that is out of scope."""
    schema, seen = json.loads(output(site, host, f"ovsdb-client get-schema {database[0]} {database[1]}")), set()
    for table, layout in sorted(schema["tables"].items()):
        (found,) = json.loads(output(site, host, _transact(database, {"op": "select", "table": table, "where": []})))
        for row in sorted(found["rows"], key=lambda row: (str(row.get("name")), row["_uuid"])):
            if (kind := kind_of(table, row)) is None or (table, kind) in seen:
                continue
            seen.add((table, kind))
            # A repair may recreate the row with another UUID.
            key = "name" if database != NB and "name" in row else "_uuid"
            where = {"table": table, "where": [[key, "==", row[key]]]}
            label = f"{table}[{row['name'] if isinstance(row.get('name'), str) else kind}]"
            if layout.get("isRoot") and table != "Open_vSwitch":
                yield Change(
                    host, f"{label} deleted", f"{_transact(database, where | {'op': 'delete'})}; {APPLIED[database]}"
                )
            for column, about in sorted(layout["columns"].items()):
                if about.get("ephemeral") or about.get("mutable") is False:
                    continue
                for how, value in _other_values(about["type"], row[column]):
                    do = where | {"op": "update", "row": {column: value}}
                    still = [[column, "==", value], *(() if column == key else where["where"])]
                    undo = do | {"where": still, "row": {column: row[column]}}
                    script = f"{_transact(database, do)}; {APPLIED[database]}"
                    yield Change(host, f"{label}.{column}{how}", script, _transact(database, undo))


def northbound(site):
    def kind_of(table, row):
        owner = dict(_items(row.get("external_ids", ["map", []]))).get("ovenbird-owner", "")
        if row.get("name") == "sg_echo" and table != "Port_Group":
            return None  # no probe passes the group's anchor
        return str(row.get("type", "")) if owner or table == "Load_Balancer_Group" else None

    yield from _rows(site, "c1", NB, kind_of)
    for do, undo in (
        ("acl-add blue from-lport 2000 ip drop", "acl-del blue"),
        ("acl-add sg_echo to-lport 2000 ip drop", "acl-del sg_echo to-lport 2000 ip"),
        ("lr-policy-add r1 30000 ip4 drop", "lr-policy-del r1 30000"),
        ("lr-route-add r1 172.16.0.254/32 discard", "lr-route-del r1 172.16.0.254/32"),
        ("lrp-set-enabled r1_public disabled", "lrp-set-enabled r1_public enabled"),
        ("lsp-set-enabled vm1 disabled", "lsp-set-enabled vm1 enabled"),
    ):
        nbctl = "ovn-nbctl --timeout=3 --wait=hv" + (" --type=port-group" if "sg_" in do else "")
        yield Change("c1", do, f"{nbctl} {do}", f"{nbctl} {undo}")


def southbound(site):
    def kind_of(table, row):
        is_chassis = table in ("Chassis", "Chassis_Private", "Encap")
        return "n1" if is_chassis and "n1" in (row.get("name"), row.get("chassis_name")) else None

    yield from _rows(site, "c1", SB, kind_of)
    stale = f"ovn-sbctl chassis-del n1 -- chassis-add old-n1 geneve {site.lab.node('n1').address}; {APPLIED[SB]}"
    yield Change("c1", "stale chassis", stale, "ovn-sbctl --if-exists chassis-del old-n1")


def switch(site):
    def kind_of(table, row):
        name = row.get("name", "")
        if table in ("Port", "Interface"):
            return name if name in ("guest", "eth1", "ovn-n2-0", "patch-ext-to-ext_vlans") else None
        return name if name != "br-phy" and table in ("Open_vSwitch", "Bridge") else None

    yield from _rows(site, "n1", CONF, kind_of)
    plug = "ovs-vsctl --may-exist add-port br-int guest"
    for bridge in output(site, "n1", "ovs-vsctl list-br").split():
        for port in output(site, "n1", f"ovs-vsctl list-ports {bridge}").split():
            yield Change("n1", f"port {port} deleted", f"ovs-vsctl del-port {port}", plug)
        yield Change("n1", f"bridge {bridge} deleted", f"ovs-vsctl del-br {bridge}", plug)


def flows(site):
    ofctl = "ovs-ofctl -O OpenFlow15"
    for host in ("n1", site.active("r1")):
        for bridge in output(site, host, "ovs-vsctl list-br").split():
            undo = REINSTALL if bridge == "br-int" else f"{ofctl} add-flow {bridge} priority=0,actions=NORMAL"
            used = re.findall(r"table=(\d+), n_packets=[1-9]", output(site, host, f"{ofctl} dump-flows {bridge}"))
            pairs = [(f"del-flows {bridge} table={table}", undo) for table in sorted(set(used), key=int)[::12]]
            pairs += [(f"del-{what} {bridge}", undo) for what in ("groups", "meters")]
            drop = f"{bridge} priority=60000,udp,tp_dst=7777"
            pairs += [(f"add-flow {drop},actions=drop", f"{ofctl} --strict del-flows {drop}")]
            pairs += [(f"set-frags {bridge} drop", f"{ofctl} set-frags {bridge} normal")]
            port = f"mod-port {bridge} {output(site, host, f'ovs-vsctl list-ports {bridge}').split()[-1]}"
            pairs += [(f"{port} no-forward", f"{ofctl} {port} forward")]
            yield from (Change(host, do, f"{ofctl} {do}; ovs-appctl revalidator/purge", undo) for do, undo in pairs)


def links(site):
    for host in ("n1", site.active("r1")):
        for link in filter(None, json.loads(output(site, host, "ip -j address show up"))):
            if (name := link["ifname"]) in ("fresh", "lo"):
                continue
            pairs = [("down", "up"), ("mtu 1280", f"mtu {link['mtu']}"), ("arp off", "arp on")]
            for do, undo in [*pairs, ("address 02:00:00:00:00:99", f"address {link['address']}")]:
                yield Change(host, f"{name} {do}", f"ip link set {name} {do}", f"ip link set {name} {undo}")
            for one in link["addr_info"]:
                if one["scope"] == "global":
                    address = f"{one['local']}/{one['prefixlen']} dev {name}"
                    yield Change(host, f"address {address}", f"ip address del {address}", f"ip address add {address}")
        for route in output(site, host, "ip route").splitlines():
            yield Change(host, f"route {route}", f"ip route del {route}", f"ip route add {route}")
        for table in output(site, host, "nft list tables").splitlines():
            yield Change(host, f"nft {table}", f"nft delete {table}")
    # These belong to the node's own network namespace.
    for name, value in re.findall(r"(\S+) = ([01])$", output(site, "n1", "sysctl net.ipv4.conf.br-phy"), re.M):
        yield Change("n1", name, f"sysctl {name}={1 - int(value)}", f"sysctl {name}={value}")


def files(site):
    places = "/run/openvswitch /run/ovn /run/ovenbird /etc/openvswitch /var/lib/openvswitch /var/lib/ovenbird"
    for file in sorted(output(site, "n1", f"find {places} -type f,s || :").split()):
        undo = f"mv -n {file}.away {file}; rm -f {file}.away"
        yield Change("n1", f"{file} deleted", f"mv {file} {file}.away", undo)


AREAS = {each.__name__: each for each in (northbound, southbound, switch, flows, links, files)}
