"""Reads this machine's firewall rules and network configuration for `ovenbird.plan.firewall`. Changes nothing."""

import json
import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Address, IPv4Interface, ip_address
from typing import Any

from ovenbird.install.host_network import future_bridges
from ovenbird.install.programs import output_of
from ovenbird.model.cluster import Cluster, Host, IpsecStage
from ovenbird.plan.firewall.findings import Attachment, FirewallProblem, Move, Severity, findings
from ovenbird.plan.firewall.frontends import Firewall, Firewalld, Ufw
from ovenbird.plan.firewall.iptables import parse_iptables
from ovenbird.plan.firewall.nftables import parse_nftables
from ovenbird.plan.firewall.ports import GENEVE, IPSEC_SERVICES, SERVICES, TUNNEL_SERVICES, Group, groups_of
from ovenbird.plan.firewall.ruleset import Ruleset


def check_host(host: Host, cluster: Cluster, *, is_new: bool) -> list[FirewallProblem]:
    """Return the firewall findings for a host. `cluster` contains the other hosts that are known so far."""
    others = [other for other in cluster.hosts if other.name != host.name]
    groups = partial(groups_of, is_active_backup=cluster.is_active_backup)
    members = {group: [other for other in others if group in groups(other.roles)] for group in Group}
    peers = {group: [other.address for other in some] for group, some in members.items()}
    peers[Group.WITNESS] = [cluster.witness] if cluster.witness else []
    endpoints = {
        group: [other.endpoint for other in some if other.has_tunnel_network or group is Group.CHASSIS]
        for group, some in members.items()
    }
    is_separate = host.has_tunnel_network or cluster.has_tunnel_network
    own = _attachment(host.address, groups(host.roles), peers)
    tunnels = _attachment(host.endpoint, groups(host.roles), endpoints) if is_separate else None
    if own is None:
        return []
    if is_new:
        moves = tuple(_moves(host, (tunnels or own).interface, cluster.datapath))
        own = replace(own, moves=moves, listening=frozenset(_listening()))
    separate, ipsec = [], IPSEC_SERVICES if cluster.ipsec is not IpsecStage.OFF else ()
    if tunnels is None:
        own = replace(own, services=SERVICES + ipsec)
    else:
        separate = [replace(tunnels, services=TUNNEL_SERVICES + ipsec, moves=own.moves, listening=own.listening)]
        own = replace(own, services=tuple(one for one in SERVICES if one is not GENEVE))
    if cluster.is_active_backup and not cluster.load_balancer:
        own = replace(own, virtual_ip=next(_ipv4([cluster.address]), None))
    return _check([own, *separate, *_bgp_links(host)])


def check_witness(addresses: Sequence[str], centrals: Sequence[str]) -> list[FirewallProblem]:
    """Return the firewall findings for a witness, using the first of these addresses that this machine has."""
    found = (_attachment(address, {Group.WITNESS}, {Group.ACTIVE_BACKUP: centrals}) for address in addresses)
    own = next(filter(None, found), None)
    return _check([own]) if own else []


def _check(attachments: Sequence[Attachment]) -> list[FirewallProblem]:
    if os.geteuid() != 0:  # reported elsewhere
        return []
    found: list[FirewallProblem] = []
    for firewall in _firewalls([move.bridge for move in attachments[0].moves]):
        if firewall is None:
            hint = "install nftables, or compare them with `ovenbird docs requirements#firewall-ports`"
            found.append(
                FirewallProblem(Severity.WARNING, "firewalld is running, but its rules cannot be read", hint=hint)
            )
        else:
            found += [finding for attachment in attachments for finding in findings(firewall, attachment)]
    return list(dict.fromkeys(found))


def _firewalls(bridges: Sequence[str]) -> Iterator[Firewall | None]:
    """Yield the active firewalls; None for one that cannot be read."""
    if (added := output_of("ufw", "show", "added")) and "-N ufw-user-input" in output_of("iptables", "-S"):
        yield Ufw(_iptables(), added)
    if output_of("systemctl", "is-active", "firewalld.service"):
        table = output_of("nft", "--json", "list", "table", "inet", "firewalld")
        ruleset = parse_nftables(table) if table else _iptables()
        zones = {
            one: output_of("firewall-cmd", "--permanent", "--get-zone-of-interface", one).strip() for one in bridges
        }
        yield Firewalld(ruleset, zones) if any(name.startswith("IN_") for name in ruleset.chains) else None


def _iptables() -> Ruleset:
    return parse_iptables(output_of("iptables", "-S"), output_of("ip6tables", "-S"))


def _attachment(address: str, groups: Collection[Group], peers: Mapping[Group, Sequence[str]]) -> Attachment | None:
    """Describe the interface that has an IPv4 address; None if there is none."""
    for link in _links():
        entries = link.get("addr_info", ())
        own = next((one for one in entries if one["local"] == address and one["family"] == "inet"), None)
        if own is not None:
            return Attachment(
                groups=frozenset(groups),
                address=IPv4Interface(f"{address}/{own['prefixlen']}"),
                interface=link["ifname"],
                peers={group: tuple(_ipv4(known)) for group, known in peers.items()},
            )
    return None


def _ipv4(texts: Iterable[str]) -> Iterator[IPv4Address]:
    """Yield the valid IPv4 addresses. Invalid input is reported elsewhere."""
    for text in texts:
        with suppress(ValueError):
            yield IPv4Address(text)


def _bgp_links(host: Host) -> Iterator[Attachment]:
    for neighbor in host.bgp.neighbors if host.bgp else ():
        for route in json.loads(output_of("ip", "-json", "route", "get", neighbor.address) or "[]"):
            if link := _attachment(route.get("prefsrc", ""), {Group.BGP}, {Group.BGP: [neighbor.address]}):
                yield link


def _links() -> list[dict[str, Any]]:
    return list(json.loads(output_of("ip", "-json", "address", "show") or "[]"))


def _moves(host: Host, underlay: str, datapath: str) -> Iterator[Move]:
    """Yield the interfaces whose addresses the agent will move to a bridge."""
    bridges = future_bridges(underlay, host, datapath) if host.is_chassis else {}
    for link in (link for link in _links() if link["ifname"] in bridges):
        addresses = tuple(ip_address(one["local"]) for one in link.get("addr_info", ()) if one["scope"] == "global")
        yield Move(link["ifname"], bridges[link["ifname"]], addresses)


def _listening() -> Iterator[int]:
    """Yield the TCP ports that listen on an address other than loopback."""
    for line in output_of("ss", "--no-header", "--listening", "--tcp", "--numeric").splitlines():
        address, _, port = line.split()[3].rpartition(":")
        if not address.startswith(("127.", "[::1]", "[::ffff:127.")):
            yield int(port)
