"""What a host can find out about itself before it is part of a cluster, and what would keep it from being one.

Everything is looked at before anything is changed, and all that is wrong is told at once. This module must never change
the host.
"""

from __future__ import annotations

import errno
import ipaddress
import json
import os
import re
import socket
import subprocess
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ovenbird.install import programs
from ovenbird.model.cluster import JOIN_PORT, Database
from ovenbird.model.errors import Problem, UserError
from ovenbird.model.explain import did_you_mean, name_hint
from ovenbird.model.layout import Layout
from ovenbird.model.names import NAME_PATTERN
from ovenbird.plan.host.switch import MARK, provider_bridge

_COMMAND_S = 10
_OWN_MASTER = "ovs-system"
"""What has an interface that Open vSwitch has taken already."""
_ROWS = (
    '["OVN_Northbound",{"op":"select","table":"Logical_Switch","where":[],"columns":["_uuid"]},'
    '{"op":"select","table":"Logical_Router","where":[],"columns":["_uuid"]}]'
)
_NO_ROWS: list[dict[str, list[str]]] = [{"rows": []}, {"rows": []}]
_HOST_NAME = re.compile(NAME_PATTERN)


@dataclass(frozen=True, slots=True, kw_only=True)
class ThisHost:
    """One host, as it will be described."""

    name: str
    address: str
    interface: str
    """The interface that has the address."""
    mtu: int
    uplinks: Mapping[str, str]


def detect_host(
    name: str, address: str, uplinks: Mapping[str, str], option: str = "--address"
) -> tuple[ThisHost | None, list[Problem]]:
    """Return this host with what was not given found out, and everything that is wrong; None when it is too much."""
    problems: list[Problem] = []
    own = name or socket.gethostname().partition(".")[0]
    if not _HOST_NAME.fullmatch(own):
        problems.append(Problem(message=f"{own!r} cannot be a host's name here", hint=f"--name: {name_hint(own)}"))
    links = {link["ifname"]: link for link in _json_output("ip", "-json", "address", "show")}
    found = address or _address(links, option, problems)
    interface = next((link for link, told in links.items() if found in _addresses(told)), "")
    if found and not interface:
        there = ", ".join(one for told in links.values() for one in _addresses(told))
        problems.append(Problem(message=f"no interface of this host has the address {found}", hint=f"it has {there}"))
    for physnet, link in uplinks.items():
        if link not in links:
            message = f"there is no interface {link} for {physnet}"
            problems.append(Problem(message=message, hint=did_you_mean(link, links.keys() - {"lo"})))
        elif (bridge := links[link].get("master", _OWN_MASTER)) != _OWN_MASTER:
            message = f"{link} belongs to {bridge}, so Open vSwitch cannot take it for {physnet}"
            hint = f"give another interface, or a veth pair to {bridge}: `ovenbird docs install#a-host-with-a-bridge`"
            problems.append(Problem(message=message, hint=hint))
    if problems:
        return None, problems
    mtu = int(links[interface]["mtu"])
    return ThisHost(name=own, address=found, interface=interface, mtu=mtu, uplinks=dict(uplinks)), []


def host_problems(host: ThisHost, layout: Layout, coming: Collection[str] = ()) -> Iterator[Problem]:
    """Yield what keeps a host that is in no cluster yet from becoming part of one; `coming` packages may be missing."""
    if os.geteuid() != 0:
        yield Problem(message="only root may do this", hint="sudo")
    yield from programs.problems_with([program for program in programs.HOST if program.package not in coming])
    if not programs.absent(["openvswitch-switch"]):  # its tools read databases
        yield from _foreign_databases(layout)
        yield from _uplinks_in_use(host.uplinks, layout)
    ports = sorted({JOIN_PORT, *(port for database in Database for port in database.ports)})
    taken = [port for port in ports if _is_taken(host.address, port)]
    if taken:
        message = f"somebody listens on {host.address} at port {', '.join(map(str, taken))}"
        yield Problem(message=message, hint="`ss -ltnp` names the program; end it, or move it to another port")


def _foreign_databases(layout: Layout) -> Iterator[Problem]:
    """Yield databases of another OVN: they are never used, nor overwritten."""
    for database in Database:
        file = layout.database_file(database)
        if not file.exists():
            continue
        hint = f"move {file} away if it is not needed"
        if _succeeds("ovsdb-tool", "db-is-clustered", str(file)):
            yield Problem(message=f"this host has a member of another cluster in {file}", hint=hint)
        elif database is Database.NB and _json_output("ovsdb-tool", "query", str(file), _ROWS) != _NO_ROWS:
            hint = f"move {file} away; `ovenbird import` takes them over from there, once there is a cluster"
            yield Problem(message=f"this host has networks of another OVN in {file}", hint=hint)


def _uplinks_in_use(uplinks: Mapping[str, str], layout: Layout) -> Iterator[Problem]:
    """Yield uplinks that are part of an OVS bridge of the operator's: an interface cannot be in two bridges."""
    vsctl = ("ovs-vsctl", "--timeout=5", f"--db={layout.ovs_socket}")
    for physnet, link in uplinks.items():
        bridge = (
            link if _succeeds(*vsctl, "br-exists", link) else programs.output_of(*vsctl, "iface-to-br", link).strip()
        )
        is_ours = _succeeds(*vsctl, "get", "Port", link, f"external_ids:{MARK}")
        if bridge not in ("", provider_bridge(physnet)) and not is_ours:
            message = f"{link} is part of the OVS bridge {bridge}, so it cannot be the uplink of {physnet}"
            hint = f"give another interface, or a veth pair to {bridge}: `ovenbird docs install#a-host-with-a-bridge`"
            yield Problem(message=message, hint=hint)


def _address(links: Mapping[str, Mapping[str, Any]], option: str, problems: list[Problem]) -> str:
    """Return the address by which others reach this host: of the interface of the default route, or the only one."""
    default = [route["dev"] for route in _json_output("ip", "-json", "route", "show", "default")]
    found = [one for name in default[:1] for one in _addresses(links.get(name, {}))]
    found = found or [one for told in links.values() for one in _addresses(told)]
    if len(found) == 1:
        return found[0]
    there = ", ".join(found)
    message = "this host has several addresses" if found else "this host has no address"
    hint = f"choose the one on the network between the hosts: {option}, one of {there}" if found else "give it one"
    problems.append(Problem(message=message, hint=hint))
    return ""


def _addresses(link: Mapping[str, Any]) -> tuple[str, ...]:
    told = (one["local"] for one in link.get("addr_info", ()) if one.get("scope") == "global")
    return tuple(one for one in told if ipaddress.ip_address(one).version == 4)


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


def _json_output(*words: str) -> Any:
    """Return what a command prints as JSON."""
    try:
        done = subprocess.run(words, capture_output=True, timeout=_COMMAND_S, check=True, env=programs.environment())
        return json.loads(done.stdout or "[]")
    except (OSError, subprocess.SubprocessError, ValueError) as error:
        raise UserError(f"`{' '.join(words)[:80]}` failed: {error}", subject=words[0]) from error
