"""Reads ovn-controller's log of dropped packets, and names their addresses. Pure."""

import re
from contextlib import suppress

from ovenbird.model.ipv6 import is_within
from ovenbird.model.objects.kinds import Key, Network, Port, Router
from ovenbird.model.replies import Reply
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.port_settings import mac_from_eui64

_LINE = re.compile(r'(?P<at>[^|]+)\|.*name="(?P<rule>[^"]*)".*direction=(?P<direction>[a-z-]+): (?P<flow>\S+)')


class Endpoint(Reply):
    """One end of a packet."""

    address: str
    name: str
    """The object that has the address, or "" if there is none."""
    port: str
    """Its TCP or UDP port, or ""."""


class Drop(Reply):
    """A packet that a security group has dropped."""

    at: str
    """By the host's clock, in UTC."""
    rule: str
    protocol: str
    source: Endpoint
    destination: Endpoint


def drop_of(line: str, port: str, view: InventoryView) -> Drop | None:
    """Return the drop in a line of the log, if it happened at this port."""
    declared = view.get(Key("Port", port))
    if not (found := _LINE.match(line)) or declared is None or not isinstance(declared.spec, Port):
        return None
    protocol, *pairs = found["flow"].split(",")
    fields = {key: value for key, _, value in (pair.partition("=") for pair in pairs)}
    if fields.get("dl_dst" if found["direction"] == "to-lport" else "dl_src") != declared.assigned.mac:
        return None
    networks = _networks_around(declared.spec.network, view)

    def endpoint(side: str) -> Endpoint:
        address = fields.get(f"nw_{side}") or fields.get(f"ipv6_{side}", "")
        return {"address": address, "name": _name_of(address, networks, view), "port": fields.get(f"tp_{side}", "")}

    ends = endpoint("src"), endpoint("dst")
    return {"at": found["at"], "rule": found["rule"], "protocol": protocol, "source": ends[0], "destination": ends[1]}


def _networks_around(name: str, view: InventoryView) -> list[Key]:
    """Return the networks in which an address means the same as in this one."""
    network = view.spec(Network, name)
    if network is None or not network.router or (router := view.spec(Router, network.router)) is None:
        return [Key("Network", name)]
    externals = (Key("ExternalNetwork", each.network) for each in router.externals)
    return [*(each.key for each in view.networks_of(network.router)), *externals]


def _name_of(address: str, networks: list[Key], view: InventoryView) -> str:
    with suppress(ValueError):  # a packet that is not IP has no address
        for key in networks:
            if ":" not in address:
                owner = view.address_owner(key, address)
            else:
                prefix = spec.cidr6 if (spec := view.spec(Network, key.name)) else None
                owner = view.mac_owner(mac_from_eui64(address)) if prefix and is_within(address, prefix) else None
            if owner:
                return str(owner)
    return ""
