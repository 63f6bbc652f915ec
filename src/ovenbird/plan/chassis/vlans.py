"""The steps that move VLAN networks from a provider bridge to their own (`host.chassis.vlans.bridges`). Pure."""

from collections.abc import Mapping
from fnmatch import fnmatch

from ovenbird.model.cluster import provider_bridge
from ovenbird.plan.chassis.switch import (
    MAPPINGS,
    MovePort,
    SetKeys,
    SwitchStep,
    SwitchView,
    localnet_patch,
    remapped,
    sharing_a_bridge,
    vlan_bridge,
)
from ovenbird.plan.objects.names import vlan_physnet


def plan_vlan_move(view: SwitchView, localnets: Mapping[str, str]) -> tuple[SwitchStep, ...]:
    """Return the steps of one transaction; `localnets` maps SB's localnet and l2gateway ports to their `network_name`.

    A bridge with a patch port that SB does not know (SB was rebuilt, or its member lags) is left as it is.
    """
    mappings, known = view.external_ids.get(MAPPINGS, ""), set(map(localnet_patch, localnets))
    moves: list[SwitchStep] = []
    bridges: dict[str, str] = {}
    for physnet in sharing_a_bridge(mappings):
        old, new = view.bridges.get(provider_bridge(physnet)), view.bridges.get(vlan_bridge(physnet))
        if old is None or new is None or any(fnmatch(name, localnet_patch("*")) for name in old.ports.keys() - known):
            continue
        bridges[vlan_physnet(physnet)] = vlan_bridge(physnet)
        names = sorted(localnet_patch(port) for port, network in localnets.items() if network == vlan_physnet(physnet))
        moves += [MovePort(old.uuid, new.uuid, old.ports[name].uuid, name) for name in names if name in old.ports]
    return (SetKeys({MAPPINGS: remapped(mappings, bridges)}, frozenset()), *moves) if bridges else ()
