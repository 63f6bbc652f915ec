"""The steps that move VLAN networks from a provider bridge to their own (`host.chassis.vlan_bridges`). Pure."""

from __future__ import annotations

from collections.abc import Mapping

from ovenbird.plan.declared.names import vlans_of
from ovenbird.plan.host.switch import (
    MAPPINGS,
    MovePort,
    SetKeys,
    SwitchStep,
    SwitchView,
    localnet_patch,
    provider_bridge,
    remapped,
    sharing_a_bridge,
    vlan_bridge,
)


def plan_vlan_move(view: SwitchView, localnets: Mapping[str, str]) -> tuple[SwitchStep, ...]:
    """Return the steps of one transaction; `localnets` maps each localnet port in SB to its `network_name`."""
    mappings = view.external_ids.get(MAPPINGS, "")
    moves: list[SwitchStep] = []
    bridges: dict[str, str] = {}
    for physnet in sharing_a_bridge(mappings):
        old, new = view.bridges.get(provider_bridge(physnet)), view.bridges.get(vlan_bridge(physnet))
        if old is None or new is None:
            continue
        bridges[vlans_of(physnet)] = vlan_bridge(physnet)
        names = sorted(localnet_patch(port) for port, network in localnets.items() if network == vlans_of(physnet))
        moves += [MovePort(old.uuid, new.uuid, old.ports[name].uuid, name) for name in names if name in old.ports]
    return (SetKeys({MAPPINGS: remapped(mappings, bridges)}, frozenset()), *moves) if bridges else ()
