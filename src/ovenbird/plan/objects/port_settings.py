"""Computes the interface settings that a workload needs for a declared port. Pure.

The agent applies these settings, and controllers compare them with the settings that the agent reports.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from typing import Any, Self

from ovenbird.model.addresses import gateway_address
from ovenbird.model.objects.kinds import Declared, Key, Network, Port, Router
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import CompileContext, network_mtu


@dataclass(frozen=True, slots=True, kw_only=True)
class PortSettings:
    """The interface settings of a declared port."""

    network: str
    mac: str
    address: str
    """The IPv4 address with its prefix length."""
    gateway: str
    """"" if the network has no router."""
    mtu: int
    prefix6: str
    """The prefix for the workload's SLAAC address, or ""."""

    def to_json(self) -> dict[str, Any]:
        """Return the settings in the form that agents report and store."""
        return asdict(self)

    @classmethod
    def from_json(cls, stored: object) -> Self | None:
        """Parse reported or stored settings. Return None if they are absent or incomplete."""
        if not isinstance(stored, Mapping):
            return None
        known = {field.name: stored.get(field.name) for field in fields(cls)}
        mtu, texts = known.pop("mtu"), known.values()
        if not isinstance(mtu, int) or not all(isinstance(text, str) for text in texts):
            return None
        return cls(mtu=mtu, **{name: str(text) for name, text in known.items()})


def describe_differences(has: PortSettings, wanted: PortSettings) -> str:
    """Describe the settings that an interface must change to match the desired state, or return ""."""
    pairs = [
        ("the MAC address", has.mac, wanted.mac),
        ("the address", has.address, wanted.address),
        ("the gateway", has.gateway or "none", wanted.gateway or "none"),
        ("the MTU", has.mtu, wanted.mtu),
        ("the IPv6 prefix", has.prefix6 or "none", wanted.prefix6 or "none"),
    ]
    return ", ".join(f"{what} {new} (currently {old})" for what, old, new in pairs if old != new)


def settings_for(port: Declared, network: Declared, router: Router | None, underlay_mtu: int) -> PortSettings:
    """Return the settings of a port, given its Network and, if known, that network's Router."""
    spec = network.spec
    assert isinstance(spec, Network)
    return PortSettings(
        network=network.name,
        mac=port.assigned.mac,
        address=f"{port.assigned.address}/{spec.cidr.partition('/')[2]}",
        gateway=gateway_address(spec.cidr, spec.gateway) if spec.router else "",
        mtu=network_mtu(spec, router, CompileContext(underlay_mtu=underlay_mtu)),
        prefix6=spec.cidr6 or "",
    )


def ports_in(network: str, view: InventoryView) -> list[str]:
    """Return the names of a network's ports."""
    return [user.name for user in view.users(Key("Network", network)) if user.kind == "Port"]


def declared_settings(port: str, view: InventoryView, underlay_mtu: int) -> PortSettings | None:
    """Return the settings of a declared port, or None if the port or its network does not exist."""
    declared = view.get(Key("Port", port))
    if declared is None or not isinstance(declared.spec, Port) or not declared.assigned.address:
        return None
    network = view.get(Key("Network", declared.spec.network))
    if network is None or not isinstance(network.spec, Network):
        return None
    return settings_for(declared, network, view.spec(Router, network.spec.router), underlay_mtu)
