"""The lab of the differential test: declares sites, starts their guests and reads the Northbound rows."""

import contextlib
import json
import random
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.lab.cluster.site import RunningCluster, rows
from tests.lab.differential.reference import OUTSIDE, Reference
from tests.lab.differential.sites import FAR, DeclaredSite, Objects, manifest
from tests.lab.differential.wire import Wire, entered
from tests.lab.trunks import plug_trunk, unplug_trunk
from tests.waiting import eventually_sync

from ovenbird.model.errors import Refused, UserError
from ovenbird.plan.northbound.view import TABLES

EDITS = 12
"""The number of objects that are applied alone before the rest of a site."""
PLACEMENT = {
    "HA_Chassis": ("priority",),
    "HA_Chassis_Group": ("external_ids",),
    "Logical_Router_Port": ("status", "ipv6_prefix"),
    "Logical_Switch_Port": ("up",),
}
"""Columns that depend on the gateway that a router was given, or that ovn-northd writes."""
SYSCTLS = {"ipv6/conf/default/accept_ra": 0, "ipv6/conf/default/accept_dad": 0, "ipv4/icmp_ratelimit": 0}


class Bench(RunningCluster):
    """The lab, with the objects that are declared in it."""

    declared: Objects

    def prepare(self) -> None:
        self.declared = {}
        self._shell(OUTSIDE, "sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0")
        self.add_far_addresses()

    def add_far_addresses(self) -> None:
        self._shell(OUTSIDE, f"ip address add {FAR[0]} dev lo; ip address add {FAR[1]} dev lo nodad")

    def is_forwarding(self, node: str) -> bool:
        """Whether a host's ovn-controller is connected and its switch has flows and takes tunnel traffic again."""
        flows = self.lab.node(node).run(["ovs-ofctl", "dump-flows", "br-int", "table=0"]).stdout
        facts = self.facts(node)
        return "resubmit" in flows and facts.get("held") is False and facts.get("controller") == "connected"

    def _shell(self, node: str, script: str) -> None:
        place = self.outside if node == OUTSIDE else self.lab.node(node)
        place.run(["sh", "-ec", script], timeout_s=60).checked(subject=node)

    def realised(self) -> None:
        done = self.api.post("/v1/wait", {"timeout_s": 60}, timeout_s=70)
        assert done["state"] == "done", done

    def put(self, objects: Objects) -> list[dict[str, Any]]:
        """Apply objects, and return the warnings."""
        warnings = self.apply(manifest(objects))["warnings"]
        self.declared |= objects
        return warnings

    def accepted(self, site: DeclaredSite) -> DeclaredSite:
        """Return a site without the domains that this OVN cannot have. Nothing may be declared yet."""
        try:
            self.api.post(
                "/v1/apply", {"documents": [{"file": "site", "text": manifest(site.objects)}], "dry_run": True}
            )
        except UserError:
            return site.without_domains()
        return site

    def remove(self, keys: list[tuple[str, str]]) -> None:
        if keys:
            self.delete(*keys)
            self.declared = {key: spec for key, spec in self.declared.items() if key not in keys}

    def declare_by_edits(self, site: DeclaredSite, dice: random.Random) -> None:
        """Turn the declared objects into those of a site. An edit that is invalid on its own waits for the last one."""
        for key in dice.sample(list(site.objects), EDITS):
            with contextlib.suppress(UserError, Refused):
                self.put({key: site.objects[key]})
        obsolete = [key for key in self.declared if key not in site.objects]
        self.remove([key for key in obsolete if key != ("Port", "vip")])
        if ("Port", "vip") in obsolete:  # its holders must stay in its network for as long as it exists
            holder = {"network": "net1", "address": "192.168.1.50", "holders": ["p1"]}
            self.put(site.objects | {("Port", "vip"): holder})
            self.remove([("Port", "vip")])
        self.put(site.objects)
        self.realised()

    def declare_at_once(self, site: DeclaredSite) -> None:
        self.remove(list(self.declared))
        self.realised()
        self.put(site.objects)
        self.realised()

    def recirculation_drops(self) -> int:
        """Return how many packets the userspace datapath has dropped for being recirculated too often."""
        argv = ["ovs-appctl", "coverage/read-counter", "datapath_drop_recirc_error"]
        return sum(int(node.run(argv, timeout_s=10).checked().stdout) for node in self.lab.nodes.values())

    def router_addresses(self, site: DeclaredSite) -> dict[str, list[str]]:
        found = {name: self.api.get(f"/v1/objects/Router/{name}") for name in site.of_kind("Router")}
        return {
            name: [each["assigned"]["address"], *each["assigned"].get("others", ()), *each.get("addresses6", ())]
            for name, each in found.items()
            if "external" in each["spec"]
        }

    def northbound(self, site: DeclaredSite) -> set[str]:
        """Return one line for each column of each row, with names in place of the addresses that Ovenbird chose."""
        commands = [word for table in TABLES for word in ("--", "list", table)]
        output = self.central().run(["ovn-nbctl", "--format=json", *commands], timeout_s=30).checked().stdout
        for address, name in self._allocated(site):
            output = re.sub(rf"(?<![\w.]){re.escape(address)}(?![\w.])", name, output)
        lines = set()
        for table, text in zip(TABLES, output.splitlines(), strict=True):
            for row in rows(text):
                if "ovenbird-epoch" in row.get("external_ids", ()):  # the controller's heartbeat
                    continue
                if table == "Logical_Router":
                    row["options"].pop("chassis", None)
                columns = (column for column in row if column not in PLACEMENT.get(table, ()))
                lines |= {f"{table} {row['_uuid']} {column}={_text(row[column])}" for column in columns}
        return lines

    def _allocated(self, site: DeclaredSite) -> Iterator[tuple[str, str]]:
        for name, addresses in self.router_addresses(site).items():
            if site.objects["Router", name]["gateways"]["mode"] == "active-active":
                (port,) = self.nb("Logical_Router_Port", "mac", "networks", where=[f"name={name}_2_gw_public"])
                yield port["mac"], f"<MAC of {name}_2>"
                yield from ((each, f"<address {at} of {name}>") for at, each in enumerate(addresses))
        for name in site.of_kind("FloatingIP"):
            yield self.api.get(f"/v1/objects/FloatingIP/{name}")["assigned"]["mac"], f"<MAC of {name}>"
        for name in site.of_kind("LoadBalancer"):
            for entry in self.api.get(f"/v1/objects/LoadBalancer/{name}")["assigned"].get("others", ()):
                network, address = entry.split()
                yield address, f"<probe source in {network}>"

    @contextlib.contextmanager
    def running(self, model: Reference) -> Iterator[Wire]:
        """Start the guests and configure the upstream router; undo both afterwards."""
        started = [name for name, guest in model.site.guests.items() if guest.state != "never started"]
        stopped = [name for name in started if model.site.guests[name].state == "stopped"]
        routes = [
            f"{prefix} via {port['address6' if ':' in prefix else 'address']}"
            for prefix, (_, port) in model.upstream_routes().items()
        ]
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(self._stop, model, started)
            self._start(model, started)
            self._stop(model, stopped)
            self._shell(OUTSIDE, "; ".join(["ip neighbor flush all", *(f"ip route add {each}" for each in routes)]))
            cleanup.callback(self._shell, OUTSIDE, "; ".join(f"ip route del {each}" for each in routes))
            wire = cleanup.enter_context(contextlib.closing(Wire()))
            wire.add(OUTSIDE, Path(f"/proc/{self.outside.require_init().pid}/ns/net"), is_serving=True)
            for name in set(started) - set(stopped):
                wire.add(name, self._namespace(model, name), is_serving=model.site.guests[name].is_serving)
            yield wire

    def _namespace(self, model: Reference, name: str) -> Path:
        return self.lab.node(model.site.guests[name].host).path(f"/run/netns/{name}")

    def _start(self, model: Reference, names: list[str]) -> None:
        guests = model.site.guests
        for name in names:
            self._shell(guests[name].host, f"ip netns add {name}")
            with entered(self._namespace(model, name)):
                for key, value in SYSCTLS.items():
                    Path("/proc/sys/net", key).write_text(str(value), encoding="ascii")
            self._shell(guests[name].host, _plug_script(model, name))
        for parent in {model.ports[name]["parent"] for name in names if "parent" in model.ports[name]}:
            vlans = {name: spec["vlan"] for name, spec in model.ports.items() if spec.get("parent") == parent}
            self._shell(guests[parent].host, plug_trunk(parent, {parent: 0, **vlans}))
        self._wait_for_bindings(dict.fromkeys(names, True))
        for name in names:
            for address in filter(model.owner, guests[name].extra):

                def is_held(name: str = name, address: str = address) -> bool:
                    self._shell(guests[name].host, f"ip netns exec {name} arping -q -c1 -w0 -U -I eth0 {address} || :")
                    return self.api.get(f"/v1/objects/Port/{model.owner(address)}")["held_by"] == name

                eventually_sync(is_held, within_s=10)

    def _stop(self, model: Reference, names: list[str]) -> None:
        for name in names:
            script = f"ovs-vsctl --if-exists del-port {name}; ip link del {name} || :; ip netns del {name} || :"
            self._shell(
                model.site.guests[name].host, f"{unplug_trunk(name)}; {script}" if _is_in_trunk(model, name) else script
            )
        self._wait_for_bindings(dict.fromkeys(names, False))

    def _wait_for_bindings(self, wanted: dict[str, bool]) -> None:
        def have_state() -> bool:
            found = {row["logical_port"]: row["up"] for row in self.sb("Port_Binding", "logical_port", "up")}
            return all((found[name] is True) == is_up for name, is_up in wanted.items())

        eventually_sync(have_state, within_s=20)


def _plug_script(model: Reference, name: str) -> str:
    """Return the commands that plug a guest in, as a hypervisor would, and that configure its addresses."""
    inside = ["link set lo up", f"link set eth0 address {model.ports[name]['mac']} up"]
    inside += [f"address add {each}/{64 if ':' in each else 24} dev eth0" for each in model.addresses(name)]
    inside += [f"address add {each} dev eth0" for each in model.site.guests[name].extra]
    inside += [f"route add default via {each}" for each in model.gateway_addresses(model.network(name))]
    batch = "\n".join(inside)
    plug = f"ovs-vsctl add-port br-int {name} -- set Interface {name} external_ids:iface-id={name}"
    return f"""
        ip link add {name} up type veth peer name eth0 netns {name}
        ip netns exec {name} ethtool -K eth0 tx off > /dev/null
        echo '{batch}' | ip -n {name} -batch -
        {"" if _is_in_trunk(model, name) else plug}
    """


def _is_in_trunk(model: Reference, name: str) -> bool:
    return "parent" in model.ports[name] or any(spec.get("parent") == name for spec in model.ports.values())


def _text(value: Any) -> str:
    return json.dumps(sorted(value) if isinstance(value, list) else value, sort_keys=True)
