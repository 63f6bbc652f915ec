"""Defines which keys of NB map columns Ovenbird owns. All other keys are preserved, even in Ovenbird's own rows.

A key in OWNED_KEYS reflects the desired state: it is reconciled, and removed when no longer needed. A key in DEFAULTS
is written only if it is unset, so an operator can override it. A map that is in neither table is owned entirely,
because its keys are themselves declared (such as a load balancer's `vips`).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from ovenbird.plan.northbound.gateway_router import MAC_BINDING_AGING, SHARED_SWITCH_OPTIONS
from ovenbird.plan.northbound.network import DHCP_LEASE_S, RA_MAX_INTERVAL_S

IDS = "external_ids"
PREFIX = "ovenbird-"
"""The prefix of Ovenbird's keys in the external_ids of every row."""

OWNED_KEYS: Mapping[tuple[str, str], frozenset[str]] = {
    ("Logical_Router", "options"): frozenset({"chassis"}),
    ("Logical_Router_Port", "options"): frozenset({"gateway_mtu", "redirect-type"}),
    ("Logical_Router_Port", "ipv6_ra_configs"): frozenset({"address_mode", "send_periodic", "mtu", "rdnss"}),
    ("Logical_Switch_Port", "options"): frozenset(
        {
            "router-port",
            "nat-addresses",
            "network_name",
            "virtual-ip",
            "virtual-parents",
            "requested-chassis",
            "activation-strategy",
        }
    ),
    ("DHCP_Options", "options"): frozenset(
        {"server_id", "server_mac", "router", "mtu", "dns_server", "domain_name", "dhcpv6_stateless"}
    ),
    ("NAT", "options"): frozenset({"stateless"}),
    ("Load_Balancer", "options"): frozenset({"ct_flush"}),
}

DEFAULTS: Mapping[tuple[str, str], Mapping[str, str]] = {
    ("Logical_Router", "options"): {**SHARED_SWITCH_OPTIONS, **MAC_BINDING_AGING},
    ("Logical_Router_Port", "ipv6_ra_configs"): {"max_interval": RA_MAX_INTERVAL_S},
    ("DHCP_Options", "options"): {"lease_time": str(DHCP_LEASE_S)},
}


Pairs = Collection[tuple[str, str]]
NEUTRON_RESETS = frozenset((key, "0") for key in MAC_BINDING_AGING)
"""Neutron writes these to every router when it starts. Beside Neutron, they are not taken for an operator's choice."""


def merged(
    table: str,
    column: str,
    wanted: Mapping[str, str],
    have: Mapping[str, str],
    unwanted: Pairs = (),
) -> Mapping[str, str]:
    """Return the desired keys of a map merged with the keys that other clients have set, unless `unwanted`."""
    place = (table, column)
    if column != IDS and place not in OWNED_KEYS:
        return wanted
    defaults = DEFAULTS.get(place, {})

    def is_theirs(key: str, value: str) -> bool:
        if column == IDS:
            return not key.startswith(PREFIX)
        return key not in OWNED_KEYS[place] and defaults.get(key) != value and (key, value) not in unwanted

    return {**wanted, **{key: value for key, value in have.items() if is_theirs(key, value)}}
