"""What a workload must have on its interface to be a declared port, worked out from what is declared. Pure.

A host's agent sets it, and controllers compare with it what an agent says that it has set.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from typing import Any, Self

from ovenbird.model.addresses import gateway_address
from ovenbird.model.objects import Declared, Key, Network, Port, Router
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.mtu import CompileContext, network_mtu


@dataclass(frozen=True, slots=True, kw_only=True)
class PortSettings:
    """What the interface of a declared port has."""

    network: str
    mac: str
    address: str
    """With the length of its prefix."""
    gateway: str
    """"" when the network has no router."""
    mtu: int
    prefix6: str
    """Prefix of which the workload makes its IPv6 address; "" for none."""

    def to_json(self) -> dict[str, Any]:
        """Return it as agents tell and remember it."""
        return asdict(self)

    @classmethod
    def from_json(cls, stored: object) -> Self | None:
        """Return what was told or remembered; None when it is not there, or not whole."""
        if not isinstance(stored, Mapping):
            return None
        known = {field.name: stored.get(field.name) for field in fields(cls)}
        mtu, texts = known.pop("mtu"), known.values()
        if not isinstance(mtu, int) or not all(isinstance(text, str) for text in texts):
            return None
        return cls(mtu=mtu, **{name: str(text) for name, text in known.items()})


def describe_differences(has: PortSettings, wanted: PortSettings) -> str:
    """Return what an interface must take over to be as declared, in words; "" when there is nothing."""
    pairs = [
        ("the MAC address", has.mac, wanted.mac),
        ("the address", has.address, wanted.address),
        ("the gateway", has.gateway or "none", wanted.gateway or "none"),
        ("the MTU", has.mtu, wanted.mtu),
        ("the IPv6 prefix", has.prefix6 or "none", wanted.prefix6 or "none"),
    ]
    return ", ".join(f"{what} {new} (it has {old})" for what, old, new in pairs if old != new)


def settings_for(port: Declared, network: Declared, router: Router | None, underlay_mtu: int) -> PortSettings:
    """Return the settings of a port; `network` is its Network, `router` that network's router as far as it is known."""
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


def declared_settings(port: str, view: InventoryView, underlay_mtu: int) -> PortSettings | None:
    """Return the settings of a declared port; None when there is none, or no network for it."""
    declared = view.get(Key("Port", port))
    if declared is None or not isinstance(declared.spec, Port) or not declared.assigned.address:
        return None
    network = view.get(Key("Network", declared.spec.network))
    if network is None or not isinstance(network.spec, Network):
        return None
    return settings_for(declared, network, view.spec(Router, network.spec.router), underlay_mtu)
