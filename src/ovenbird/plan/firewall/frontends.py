"""ufw and firewalld: the commands that open a port, and that give a bridge the rules of an interface."""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from ipaddress import IPv4Address, IPv4Network

from ovenbird.plan.firewall.ports import ESP, port_ranges
from ovenbird.plan.firewall.ruleset import INPUT, Packet, Ruleset

_IPV6 = re.compile(r":[0-9a-f]*:")
_ZONE = re.compile(r"IN_(?!policy_|allow-host-ipv6)(.+)")
_UNZONED_ADDRESS = IPv4Address("192.0.2.1")
"""An address that no zone matches by source."""


@dataclass(frozen=True, slots=True)
class Ufw:
    """An enabled ufw."""

    ruleset: Ruleset
    added: str = ""
    """Output of `ufw show added`."""
    name = "ufw"

    def open_commands(self, packet: Packet, ports: Collection[int], peers: IPv4Network) -> Iterator[str]:
        """Yield the commands that allow packets like this blocked one, to these ports."""
        dropped_in = self.ruleset.verdict(packet).dropped_in
        if dropped_in.startswith("ufw-before"):
            return
        remote = str(peers).removesuffix("/32") if peers.prefixlen else "any"
        ends = f"from {remote} to any" if packet.chain == INPUT else f"out to {remote}"
        to_ports = "" if packet.protocol == ESP else f" port {','.join(port_ranges(ports, ':'))}"
        rule = f"allow {ends}{to_ports} proto {packet.protocol}"
        if not dropped_in.startswith("ufw-user"):
            yield f"ufw {rule}"
            return
        if f"ufw {rule}" in self._rules():  # it follows the deny rule, and ufw skips duplicates
            yield f"ufw delete {rule}"
        yield f"ufw prepend {rule}"

    def copy_commands(self, bridges: Mapping[str, str], _locked_out: Collection[str]) -> list[str]:
        """Return the commands that duplicate each rule for one of these interfaces for its bridge."""

        def renamed(found: re.Match[str]) -> str:
            pattern = found[1].replace("+", "*")
            return next((f" on {new}" for old, new in bridges.items() if fnmatchcase(old, pattern)), found[0])

        rules, commands = self._rules(), []
        for position, rule in reversed(list(enumerate(rules, 1))):  # in reverse, so that earlier positions stay valid
            if (copy := re.sub(r" on (\S+)", renamed, rule)) not in rules:
                place = "prepend" if _IPV6.search(rule) else f"insert {position}"  # IPv6 rules are numbered separately
                commands.append(re.sub(r"^ufw( route)?", rf"\g<0> {place}", copy))
        return sorted(
            commands, key=lambda command: " prepend " in command
        )  # last, because prepending shifts all positions

    def _rules(self) -> list[str]:
        return [line.partition(" comment ")[0] for line in self.added.splitlines() if line.startswith("ufw ")]


@dataclass(frozen=True, slots=True)
class Firewalld:
    """A running firewalld. Each change is made twice, because `--reload` would discard other runtime rules."""

    ruleset: Ruleset
    permanent_zones: Mapping[str, str]
    """The zone of each bridge; "" if it has none."""
    name = "firewalld"

    def open_commands(self, packet: Packet, ports: Collection[int], peers: IPv4Network) -> Iterator[str]:
        """Yield the commands that allow packets like this blocked one, to these ports."""
        zone, dropped_in = self._zone(packet), self.ruleset.verdict(packet).dropped_in
        if not zone or dropped_in.startswith("IN_policy_"):
            return  # a policy blocks it
        priority = " priority=-32768" if dropped_in.endswith(("_pre", "_deny")) else ""
        source = f" source address={peers}" if peers.prefixlen else ""
        for port in port_ranges(ports):
            what = f"protocol value={ESP}" if packet.protocol == ESP else f"port port={port} protocol={packet.protocol}"
            rule = f"rule{priority} family=ipv4{source} {what} accept"
            yield from _now_and_permanently(f"--zone={zone} --add-rich-rule='{rule}'")

    def copy_commands(self, bridges: Mapping[str, str], locked_out: Collection[str]) -> list[str]:
        """Return the commands that put each bridge into its interface's zone, unless it has a usable zone."""
        commands = []
        for interface, bridge in bridges.items():
            is_bound, present = bridge in self.ruleset.values("interface"), self._zone_of(bridge)
            wanted = present if is_bound and interface not in locked_out else self._zone_of(interface)
            if wanted != present or (is_bound and self.permanent_zones.get(bridge) != wanted):
                commands += _now_and_permanently(f"--zone={wanted} --change-interface={bridge}")
        return commands

    def _zone_of(self, interface: str) -> str:
        packet = Packet(
            chain=INPUT, interface=interface, local=_UNZONED_ADDRESS, remote=_UNZONED_ADDRESS, protocol="tcp", port=1
        )
        return self._zone(packet)

    def _zone(self, packet: Packet) -> str:
        return next((found[1] for chain in self.ruleset.verdict(packet).chains if (found := _ZONE.match(chain))), "")


Firewall = Ufw | Firewalld


def _now_and_permanently(options: str) -> list[str]:
    return [f"firewall-cmd {options}", f"firewall-cmd --permanent {options}"]
