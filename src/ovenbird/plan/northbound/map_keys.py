"""Which keys of NB's maps are ours. All others are other people's, in rows of ours too: they stay as they are.

A key of OURS says what is declared: it is kept so, and goes when it is no longer wanted. A key of DEFAULTS is written
where nobody has set it; whoever sets another value wants that one.
A map that is in neither table is ours as a whole: what it maps is itself declared (a load balancer's `vips`).
"""

from __future__ import annotations

from collections.abc import Mapping

from ovenbird.plan.northbound.gateway_router import MAC_BINDING_AGING, SHARED_SWITCH_OPTIONS
from ovenbird.plan.northbound.network import DHCP_LEASE_S, RA_MAX_INTERVAL_S

IDS = "external_ids"
PREFIX = "ovenbird-"
"""Of our keys in every row's external_ids."""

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


def merged(table: str, column: str, wanted: Mapping[str, str], have: Mapping[str, str]) -> Mapping[str, str]:
    """Return what a map should hold: what is wanted, and what others have put there."""
    place = (table, column)
    if column != IDS and place not in OWNED_KEYS:
        return wanted
    defaults = DEFAULTS.get(place, {})

    def is_theirs(key: str, value: str) -> bool:
        if column == IDS:
            return not key.startswith(PREFIX)
        return key not in OWNED_KEYS[place] and defaults.get(key) != value

    return {**wanted, **{key: value for key, value in have.items() if is_theirs(key, value)}}
