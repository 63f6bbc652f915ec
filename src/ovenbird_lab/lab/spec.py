"""Parses a lab specification from the options of `lab up` or a YAML file, reporting all problems at once. Pure."""

import ipaddress
import re
from collections.abc import Iterable, Mapping
from dataclasses import asdict, fields
from typing import Any

from ovenbird.model.cluster import GATEWAY_BOUNDS, Bfd, GatewaySettings, Role, Timers
from ovenbird.model.errors import Problem, UserError
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.input.yaml import Located, load
from ovenbird.model.manifests.documents import bad_input
from ovenbird_lab.lab.topology import (
    ACTIVE_BACKUP,
    BOND_KINDS,
    LAB_NAME,
    RAFT,
    RESERVED,
    LabSpec,
    NodeSpec,
    OutsideAddress,
)

NODE_NAME = re.compile(r"[a-z]([a-z0-9-]{0,10}[a-z0-9])?")
"""At most 12 characters, because a switch port is named prefix + node name, and interface names are limited to 15."""
_FLAGS = {"yes": True, "on": True, "no": False, "off": False}
"""The YAML 1.1 booleans besides true and false."""


def sized(
    name: str,
    *,
    central: int | None = None,
    gateways: int = 2,
    computes: int = 2,
    timers: str = Timers.NORMAL.value,
    databases: str = RAFT,
    cluster_file: bool = False,
) -> LabSpec:
    """Return a lab with the given node counts: c1.. (central), g1.. (gateway), n1.. (compute). Raises `UserError`."""
    centrals = central if central is not None else 2 if databases == ACTIVE_BACKUP else 3
    groups = (("c", Role.CENTRAL, centrals), ("g", Role.GATEWAY, gateways), ("n", Role.COMPUTE, computes))
    wanted = [
        {"name": f"{letter}{i + 1}", "roles": [role.value]} for letter, role, count in groups for i in range(count)
    ]
    return parse(
        {"name": name, "nodes": wanted, "timers": timers, "databases": databases, "cluster_file": cluster_file}
    )


def from_yaml(text: str, *, name: str, file: str = "") -> LabSpec:
    """Parse a lab file. `name` is used unless the file sets a name. Raises `UserError`."""
    documents, problems = load(text, file)
    if len(documents) != 1 or not isinstance(documents[0].value, dict):
        message = "a lab file must be a single YAML mapping that contains `nodes`"
        raise bad_input(file, [*problems, Problem(message=message, file=file, line=1)])
    return _Parser(file, documents[0], problems).lab({"name": name, **documents[0].value})


def parse(data: Mapping[str, Any], *, file: str = "") -> LabSpec:
    """Validate plain data and return the lab that it describes. Raises one `UserError` with all problems."""
    return _Parser(file).lab(data)


def to_data(spec: LabSpec) -> dict[str, Any]:
    """Serialize a lab to plain data that `parse` accepts."""
    return {
        "name": spec.name,
        "nodes": [
            {
                "name": node.name,
                "roles": sorted(role.value for role in node.roles),
                "address": node.address,
                "uplink": node.uplink,
                "zone": node.zone,
                "weight": node.weight,
                **({"bond": node.bond} if node.bond else {}),
            }
            for node in spec.nodes
        ],
        "outside": [{"address": item.address, "vlan": item.vlan} for item in spec.outside],
        "underlay": spec.underlay,
        **({"tunnel_network": spec.tunnel_network} if spec.tunnel_network else {}),
        "underlay_mtu": spec.underlay_mtu,
        "election_timer_ms": spec.election_timer_ms,
        "timers": spec.timers.value,
        **({"bfd": asdict(spec.bfd)} if spec.bfd else {}),
        "gateways": asdict(spec.gateways),
        "encrypted": spec.encrypted,
        "cluster_file": spec.cluster_file,
        "one_card": spec.one_card,
        "routed": spec.routed,
        "databases": spec.databases,
    }


class _Parser:
    """Collects all problems of one file before raising an error.

    Without `written`, the data comes from a lab's state file. Values that an older version accepted are then still
    accepted, so that such a lab can be removed.
    """

    def __init__(self, file: str, written: Located | None = None, problems: Iterable[Problem] = ()) -> None:
        self.file = file
        self.written = written
        self.problems = list(problems)

    def problem(self, message: str, *path: str | int, name: str = "", hint: str = "") -> None:
        line = self.written.line_of(path) if self.written else 0
        kind = "Node" if name else ""
        self.problems.append(Problem(message=message, file=self.file, line=line, kind=kind, name=name, hint=hint))

    def text(self, value: Any, *path: str | int) -> str:
        """Return a value as written in the file, so that the name 007 does not become 7."""
        return self.written.texts.get(path, str(value)) if self.written else str(value)

    def lab(self, data: Mapping[str, Any]) -> LabSpec:
        known = {each.name for each in fields(LabSpec)}
        for key in sorted(set(data) - known):
            self.problem(f"unknown field `{key}`", key, hint=did_you_mean(key, known))
        name = self.text(data.get("name", ""), "name")
        if not LAB_NAME.fullmatch(name):
            self.problem(
                f"invalid lab name {name!r}", "name", hint="use at most 32 lowercase letters, digits and hyphens"
            )
        underlay = self.network(data.get("underlay", "10.99.0.0/24"))
        databases = str(data.get("databases", RAFT))
        if databases not in (RAFT, ACTIVE_BACKUP):
            self.problem(f"`databases` must be {RAFT} or {ACTIVE_BACKUP}, not {databases!r}", "databases")
        spec = LabSpec(
            name=name,
            nodes=self.nodes(data.get("nodes"), underlay, active_backup=databases == ACTIVE_BACKUP),
            outside=self.outside(data.get("outside", [{"address": "172.16.0.254/24"}])),
            underlay=str(underlay),
            tunnel_network=str(self.network(data["tunnel_network"], "tunnel_network"))
            if data.get("tunnel_network")
            else "",
            underlay_mtu=self.number(data, "underlay_mtu", 1500, 1280, 9216),
            election_timer_ms=self.number(data, "election_timer_ms", 1000, 100, 600_000),
            timers=self.timers(data.get("timers", Timers.NORMAL.value)),
            bfd=self.bfd(data["bfd"]) if "bfd" in data else None,
            gateways=self.gateways(data.get("gateways", {})),
            encrypted=self.flag(data, "encrypted", True),
            cluster_file=self.flag(data, "cluster_file", False),
            one_card=self.flag(data, "one_card", False),
            routed=self.flag(data, "routed", False),
            databases=databases,
        )
        self.cabling(spec)
        if self.problems:
            if self.written:
                raise bad_input(self.file, self.problems)
            what = "; ".join(problem.render() for problem in self.problems)
            raise UserError(f"invalid lab specification: {what}", subject=name)
        return spec

    def cabling(self, spec: LabSpec) -> None:
        if spec.tunnel_network:
            tunnels = ipaddress.IPv4Network(spec.tunnel_network)
            if tunnels.overlaps(ipaddress.IPv4Network(spec.underlay)) or tunnels.num_addresses < len(spec.nodes) + 2:
                self.problem("`tunnel_network` needs an address for each node, outside the underlay", "tunnel_network")
        for at, node in enumerate(spec.nodes):
            if node.bond and (node.bond not in BOND_KINDS or spec.one_card or not node.has_uplink):
                message = f"`bond` must be {' or '.join(BOND_KINDS)}, on a node with an uplink of its own"
                self.problem(message, "nodes", at, "bond", name=node.name)

    def network(self, value: Any, key: str = "underlay") -> ipaddress.IPv4Network:
        try:
            return ipaddress.IPv4Network(str(value))
        except ValueError as error:
            self.problem(f"invalid {key.removesuffix('_network')} network: {error}", key)
            return ipaddress.IPv4Network("10.99.0.0/24" if key == "underlay" else "10.97.0.0/24")

    def number(self, data: Mapping[str, Any], key: str, default: int, least: int, most: int, *path: str | int) -> int:
        value = data.get(key, default)
        if not isinstance(value, int) or isinstance(value, bool) or not least <= value <= most:
            hint = "write it without quotes" if isinstance(value, str) and value.isdecimal() else ""
            shown = "empty" if value is None else repr(value)
            self.problem(f"`{key}` must be a number from {least} to {most}, not {shown}", *path, key, hint=hint)
            return default
        return value

    def flag(self, data: Mapping[str, Any], key: str, default: bool, *path: str | int, name: str = "") -> bool:
        value = data.get(key, default)
        value = _FLAGS.get(value.lower(), value) if isinstance(value, str) else value
        if not isinstance(value, bool):
            self.problem(f"`{key}` must be true or false, not {value!r}", *path, key, name=name)
            return default
        return value

    def timers(self, value: Any) -> Timers:
        if value not in [policy.value for policy in Timers]:
            self.problem(f"`timers` must be {', '.join(policy.value for policy in Timers)}, not {value!r}", "timers")
            return Timers.NORMAL
        return Timers(value)

    def bfd(self, value: Any) -> Bfd:
        if not isinstance(value, dict) or set(value) - {"min_rx_ms", "min_tx_ms", "mult"}:
            self.problem("`bfd` must be a mapping with only min_rx_ms, min_tx_ms and mult", "bfd")
            return Bfd()
        return Bfd(
            min_rx_ms=self.number(value, "min_rx_ms", 200, 1, 60_000, "bfd"),
            min_tx_ms=self.number(value, "min_tx_ms", 200, 1, 60_000, "bfd"),
            mult=self.number(value, "mult", 3, 1, 255, "bfd"),
        )

    def gateways(self, value: Any) -> GatewaySettings:
        usual = asdict(GatewaySettings())
        if not isinstance(value, dict) or set(value) - usual.keys():
            self.problem(f"`gateways` must be a mapping with only {', '.join(usual)}", "gateways")
            return GatewaySettings()
        numbers = {
            name: self.number(value, name, usual[name], *GATEWAY_BOUNDS[name], "gateways") for name in GATEWAY_BOUNDS
        }
        if numbers["longest_hold_down_s"] < numbers["hold_down_s"]:
            self.problem("`longest_hold_down_s` is less than `hold_down_s`", "gateways", "longest_hold_down_s")
        flags = {name: value.get(name, usual[name]) for name in usual.keys() - GATEWAY_BOUNDS.keys()}
        for name in sorted(name for name, flag in flags.items() if not isinstance(flag, bool)):
            self.problem(f"`{name}` must be true or false", "gateways", name)
        values: dict[str, Any] = numbers | {name: flag is True for name, flag in flags.items()}
        return GatewaySettings(**values)

    def nodes(self, value: Any, underlay: ipaddress.IPv4Network, *, active_backup: bool) -> tuple[NodeSpec, ...]:
        if not isinstance(value, list | tuple) or not value or not all(isinstance(item, dict) for item in value):
            self.problem("`nodes` must be a list of at least one mapping with name and roles", "nodes")
            return ()
        taken = {str(item["address"]) for item in value if item.get("address")}
        if active_backup:
            taken.add(str(underlay[-2]))  # reserved for the databases' virtual IP (LabSpec.address)
        free = (str(address) for address in underlay.hosts() if str(address) not in taken)
        nodes = tuple(
            self.node(at, item, underlay, str(item.get("address") or next(free, ""))) for at, item in enumerate(value)
        )
        for what in ("name", "address"):
            first: dict[str, int] = {}
            for at, node in enumerate(nodes):
                if first.setdefault(getattr(node, what), at) != at:
                    self.problem(f"{what} {getattr(node, what)} is used more than once", "nodes", at, what)
        centrals = sum(Role.CENTRAL in node.roles for node in nodes)
        if active_backup and centrals not in (2, 3):
            self.problem("active-backup databases require 2 or 3 central nodes", "nodes")
        elif not active_backup and centrals not in (1, 3, 5):
            hint = "an even number adds no fault tolerance"
            self.problem("a cluster requires 1, 3 or 5 central nodes", "nodes", hint=hint)
        return nodes

    def node(self, at: int, item: Mapping[str, Any], underlay: ipaddress.IPv4Network, address: str) -> NodeSpec:
        path = ("nodes", at)
        name = self.text(item.get("name", ""), *path, "name")
        known = {each.name for each in fields(NodeSpec)}
        for key in sorted(set(item) - known):
            self.problem(f"unknown field `{key}`", *path, key, name=name, hint=did_you_mean(key, known))
        if not NODE_NAME.fullmatch(name) or name in RESERVED:
            hint = "use at most 12 lowercase letters, digits and hyphens; outside and fabric are reserved"
            self.problem(f"invalid node name {name!r}", *path, "name", hint=hint)
        if wrong := self.address_problem(address, underlay):
            self.problem(wrong, *path, "address", name=name)
        roles = item.get("roles")
        names = {role.value for role in Role}
        if not isinstance(roles, list | tuple) or not roles or not set(map(str, roles)) <= names:
            self.problem(f"`roles` must be a list of {', '.join(sorted(names))}", *path, "roles", name=name)
            roles = []
        zone = self.text(item.get("zone", ""), *path, "zone")
        if zone and not NODE_NAME.fullmatch(zone):
            hint = "use at most 12 lowercase letters, digits and hyphens"
            self.problem(f"invalid zone {zone!r}", *path, "zone", name=name, hint=hint)
        return NodeSpec(
            name=name,
            roles=frozenset(Role(str(role)) for role in roles),
            address=address,
            uplink=self.flag(item, "uplink", True, *path, name=name),
            zone=zone,
            bond=str(item.get("bond") or ""),
            weight=self.number(item, "weight", 1, 1, 100, *path),
        )

    def address_problem(self, address: str, underlay: ipaddress.IPv4Network) -> str:
        """Return why a node cannot use an address, or "" if it can."""
        try:
            number = ipaddress.IPv4Address(address)
        except ValueError as error:
            return (
                f"invalid address: {error}" if address else f"the underlay {underlay} has no address left for this node"
            )
        if number not in underlay:
            return f"address {address} is not in the underlay {underlay}"
        if self.written and underlay.prefixlen < 31 and number in (underlay[0], underlay[-1]):
            return f"address {address} is the network or broadcast address of the underlay {underlay}"
        return ""

    def outside(self, value: Any) -> tuple[OutsideAddress, ...]:
        if not isinstance(value, list | tuple) or not all(isinstance(item, dict) for item in value):
            self.problem("`outside` must be a list of mappings with address and, if tagged, vlan", "outside")
            return ()
        result = []
        for at, item in enumerate(value):
            path, given = ("outside", at), str(item.get("address"))
            for key in sorted(set(item) - {"address", "vlan"}):
                self.problem(f"unknown field `{key}`", *path, key, hint=did_you_mean(key, ("address", "vlan")))
            try:
                address = str(ipaddress.ip_interface(given))
            except ValueError as error:
                self.problem(f"outside: invalid address: {error}", *path, "address")
                continue
            if self.written and "/" not in given:
                usual = 64 if ":" in given else 24
                self.problem(f"outside: {given} has no prefix length, e.g. {given}/{usual}", *path, "address")
            vlan = None if item.get("vlan") is None else self.number(item, "vlan", 1, 1, 4094, *path)
            result.append(OutsideAddress(address=address, vlan=vlan))
        return tuple(result)
