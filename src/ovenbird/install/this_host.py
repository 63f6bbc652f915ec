"""Detects this host's name and address, and runs the preflight checks before it enters a cluster.

All checks run before anything is changed, and all problems are reported together. This module must never change the
host.
"""

import errno
import ipaddress
import json
import os
import re
import socket
import subprocess
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from ovenbird.install import programs
from ovenbird.model.cluster import JOIN_PORT, Database, Host, Role, provider_bridge
from ovenbird.model.errors import Problem, UserError
from ovenbird.model.input.explain import name_hint
from ovenbird.model.layout import Layout
from ovenbird.model.names import NAME_PATTERN
from ovenbird.plan.admission.uplinks import HostLinks, uplink_problem
from ovenbird.plan.chassis.switch import MARK
from ovenbird.plan.objects.names import vlan_physnet
from ovenbird.process.system.addresses import source_address_to

_COMMAND_S = 10
_OWN_MASTER = "ovs-system"
"""The master device of an interface that Open vSwitch already uses."""
_ROWS = (
    '["OVN_Northbound",{"op":"select","table":"Logical_Switch","where":[],"columns":["_uuid"]},'
    '{"op":"select","table":"Logical_Router","where":[],"columns":["_uuid"]}]'
)
_NO_ROWS: list[dict[str, list[str]]] = [{"rows": []}, {"rows": []}]
_OVN_PORTS = {port for each in (Database.NB, Database.SB) for port in (each.client_port, each.raft_port)}
_ADOPT = "to take that OVN over, add --adopt (see `ovenbird docs adopt`)"
_HOST_NAME = re.compile(NAME_PATTERN)


@dataclass(frozen=True, slots=True, kw_only=True)
class ThisHost:
    """The settings of this host for the cluster configuration."""

    name: str
    address: str
    interface: str
    """The interface that has the tunnel endpoint."""
    mtu: int
    uplinks: Mapping[str, str]
    fields: Mapping[str, Any] = field(default_factory=dict)
    """Other fields of the Host, such as `chassis`."""
    is_adopted: bool = False
    """Whether the OVN that runs on this host is taken over."""

    def with_roles(self, roles: Iterable[Role]) -> Host:
        """Return it as a host of the cluster configuration."""
        return Host(name=self.name, address=self.address, roles=frozenset(roles), uplinks=self.uplinks, **self.fields)


def detect_host(
    name: str,
    address: str,
    uplinks: Mapping[str, str],
    option: str = "--address",
    tunnel_address: str = "",
    centrals: Iterable[str] = (),
) -> tuple[ThisHost | None, list[Problem]]:
    """Return this host, with omitted settings detected, and any problems. The host is None if there are problems.

    `centrals` are the addresses of the central hosts of the cluster that it joins.
    """
    problems: list[Problem] = []
    own = name or socket.gethostname().partition(".")[0]
    if not _HOST_NAME.fullmatch(own):
        problems.append(Problem(message=f"{own!r} is not a valid host name", hint=f"--name: {name_hint(own)}"))
    links = {link["ifname"]: link for link in _json_output("ip", "-json", "-details", "address", "show")}
    found = address or _address(links, option, problems, tunnel_address, centrals)
    interfaces = {one: link for link, info in reversed(links.items()) for one in _addresses(info)}
    for missing in sorted({found, tunnel_address} - {"", *interfaces}):
        listed = ", ".join(one for info in links.values() for one in _addresses(info))
        problems.append(
            Problem(message=f"no interface of this host has the address {missing}", hint=f"its addresses are {listed}")
        )
    bridges: dict[str, str] = {}
    for physnet, link in uplinks.items():
        if bridge := _bridge_of_bond(link, Layout()):
            bridges |= {physnet: bridge} if bridge != provider_bridge(physnet) else {}
        elif problem := uplink_problem(own, physnet, link, _host_links(links, link, Layout())):
            problems.append(problem)
    if problems:
        return None, problems
    fields: dict[str, Any] = {"tunnel_address": tunnel_address} if tunnel_address not in ("", found) else {}
    fields |= {"bridges": bridges} if bridges else {}
    interface = interfaces[tunnel_address or found]
    mtu = int(links[interface]["mtu"])
    return ThisHost(name=own, address=found, interface=interface, mtu=mtu, uplinks=dict(uplinks), fields=fields), []


def _host_links(links: Mapping[str, Mapping[str, Any]], uplink: str, layout: Layout) -> HostLinks:
    """Return the Linux interfaces, and the Open vSwitch bond that an uplink is a member of."""
    bond_of, bridge_of = {}, {}
    for name, link in links.items():
        if link.get("linkinfo", {}).get("info_slave_kind") == "bond":
            bond_of[name] = link["master"]
        elif link.get("master", _OWN_MASTER) != _OWN_MASTER:
            bridge_of[name] = link["master"]
    if uuid := _vsctl(layout, "--", "get", "Interface", uplink, "_uuid"):
        port = _vsctl(layout, "--bare", "--columns=name", "find", "Port", f"interfaces{{>=}}{uuid}")
        if port not in ("", uplink):
            bond_of[uplink] = port
    return HostLinks(usable=links.keys() - {"lo", *bond_of, *bridge_of}, bond_of=bond_of, bridge_of=bridge_of)


def _vsctl(layout: Layout, *words: str) -> str:
    """Return the output of a command of ovs-vsctl; "" if it fails."""
    return programs.output_of("ovs-vsctl", "--timeout=5", f"--db={layout.ovs_socket}", *words).strip()


def _bridge_of_bond(port: str, layout: Layout) -> str:
    """Return the bridge of an Open vSwitch bond, or "" if there is no such bond."""
    is_bond = "," in _vsctl(layout, "--", "get", "Port", port, "interfaces")
    return _vsctl(layout, "--", "port-to-br", port) if is_bond else ""


def host_problems(host: ThisHost, layout: Layout, coming: Collection[str] = ()) -> Iterator[Problem]:
    """Yield what prevents this host from entering a cluster. Packages in `coming` are about to be installed."""
    if os.geteuid() != 0:
        yield Problem(message="this command requires root", hint="run it with sudo")
    yield from programs.problems_with([program for program in programs.HOST if program.package not in coming])
    if not (host.is_adopted or programs.absent(["openvswitch-switch"])):  # its tools are needed to read databases
        yield from _foreign_databases(layout)
        yield from _uplinks_in_use(host, layout)
    ports = sorted({JOIN_PORT, *(port for database in Database for port in database.ports)})
    ports = [port for port in ports if not (host.is_adopted and port in _OVN_PORTS)]
    taken = [port for port in ports if _is_taken(host.address, port)]
    if taken:
        message = f"already in use on {host.address}: TCP port {', '.join(map(str, taken))}"
        yield Problem(message=message, hint="find the program with `ss -ltnp`, then stop it or move it to another port")


def _foreign_databases(layout: Layout) -> Iterator[Problem]:
    """Yield a problem for each database of another OVN deployment. These are never used or overwritten."""
    for database in Database:
        file = layout.database_file(database)
        if not file.exists():
            continue
        hint = f"{_ADOPT}; or move {file} elsewhere if it is not needed"
        if _succeeds("ovsdb-tool", "db-is-clustered", str(file)):
            if layout.database_file(Database.OVENBIRD).exists():
                hint = "run `ovenbird host reset` to archive the databases of this machine's former cluster"
            yield Problem(message=f"{file} is a member of another database cluster", hint=hint)
        elif (
            database is Database.NB
            and _json_output("ovsdb-tool", "query", str(file), _ROWS, timeout_s=None) != _NO_ROWS
        ):
            hint = f"{_ADOPT}; or move {file} elsewhere, and import it later with `ovenbird db import`"
            yield Problem(message=f"{file} contains the networks of another OVN deployment", hint=hint)


def _uplinks_in_use(host: ThisHost, layout: Layout) -> Iterator[Problem]:
    """Yield a problem for each uplink that an OVS bridge cannot give up: a port has only one bridge."""
    for physnet, link in host.uplinks.items():
        bridge = _vsctl(layout, "--", "iface-to-br", link)
        if _vsctl(layout, "--", "get", "Interface", link, "type") == "internal":
            bridge = bridge or link  # the command leaves out the bridge's own port
        elif bridge == provider_bridge(physnet) or _was_uplink(link, physnet, bridge, layout):
            continue
        if problem := uplink_problem(host.name, physnet, link, HostLinks(usable=None, bridge_of={link: bridge})):
            yield problem


def _was_uplink(link: str, physnet: str, bridge: str, layout: Layout) -> bool:
    """Return whether an earlier cluster has put an interface into its bridge, or has adopted it there."""
    # An adoption leaves the uplink's own port untagged, but adds this patch port to its bridge.
    patch = f"patch-{physnet}-to-{vlan_physnet(physnet)}"
    is_marked = bool(_vsctl(layout, "--", "get", "Port", link, f"external_ids:{MARK}"))
    return is_marked or _vsctl(layout, "--", "port-to-br", patch) == bridge


def _address(
    links: Mapping[str, Mapping[str, Any]], option: str, problems: list[Problem], taken: str, centrals: Iterable[str]
) -> str:
    """Return the address from which this host reaches the central hosts.

    The first host takes that of the default route's interface, or else its only one.
    """
    sources = set(map(source_address_to, centrals))
    own = [one for info in links.values() for one in _addresses(info) if one in sources and one != taken]
    default = [route["dev"] for route in _json_output("ip", "-json", "route", "show", "default")]
    found = [one for name in default[:1] for one in _addresses(links.get(name, {})) if one != taken]
    in_use = [info for info in links.values() if not _is_idle_bridge(info)]
    found = found or [one for info in in_use for one in _addresses(info) if one != taken]
    found = found or [taken] * bool(taken)
    found = own or found
    if len(found) == 1:
        return found[0]
    listed = ", ".join(found)
    message = "this host has several addresses" if found else "this host has no address"
    hint = (
        f"use {option} to select the one that the other hosts can reach: {listed}"
        if found
        else "configure an IPv4 address"
    )
    problems.append(Problem(message=message, hint=hint))
    return ""


def _is_idle_bridge(link: Mapping[str, Any]) -> bool:
    """LXC, libvirt and Docker give their bridges an address even while no guest runs."""
    return link.get("linkinfo", {}).get("info_kind") == "bridge" and "NO-CARRIER" in link.get("flags", ())


def _addresses(link: Mapping[str, Any]) -> tuple[str, ...]:
    found = (one["local"] for one in link.get("addr_info", ()) if one.get("scope") == "global")
    return tuple(one for one in found if ipaddress.ip_address(one).version == 4)


def _is_taken(address: str, port: int) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((address, port))
        except OSError as error:
            return error.errno == errno.EADDRINUSE
    return False


def _succeeds(*words: str) -> bool:
    done = subprocess.run(words, capture_output=True, timeout=_COMMAND_S, check=False, env=programs.environment())
    return done.returncode == 0


def _json_output(*words: str, timeout_s: float | None = _COMMAND_S) -> Any:
    """Return a command's output, parsed as JSON."""
    try:
        done = subprocess.run(words, capture_output=True, timeout=timeout_s, check=True, env=programs.environment())
        return json.loads(done.stdout or "[]")
    except (OSError, subprocess.SubprocessError, ValueError) as error:
        raise UserError(f"`{' '.join(words)[:80]}` failed: {error}", subject=words[0]) from error
