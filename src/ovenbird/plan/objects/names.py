"""The names and UUIDs of Ovenbird's rows in NB, defined in one place so that all components agree.

Declared names contain no underscore, so "_" is an unambiguous separator. A router port and its peer switch port must
have different names even if the router and the network have the same name, because ovn-northd keeps router ports and
switch ports in one namespace (ovn-nb(5), Logical_Router_Port.name).
"""

from functools import lru_cache

from ovenbird.model.names import VLAN_SUFFIX
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.objects.rows import row_uuid

_CACHE_SIZE = 4096
"""Number of networks whose UUIDs are cached. Every port of a network needs them."""


def router_port(router: str, network: str) -> str:
    """Return the name of a router's port in a Network or ExternalNetwork."""
    return f"{router}_{network}"


def peer_port(network: str, router: str) -> str:
    """Return the name of the switch port that connects to a router."""
    return f"{network}_to_{router}"


def router_of_peer_port(port: str) -> str:
    """Return the router of a port that `peer_port` has named; "" for another of Ovenbird's ports."""
    return port.partition("_to_")[2]


def localnet_port(network: str) -> str:
    """Return the name of the localnet port of an ExternalNetwork or a VLAN network."""
    return f"{network}_localnet"


def vlan_physnet(physnet: str) -> str:
    """Return the name under which OVN knows a physical network for VLAN networks.

    `ovn-chassis-mac-mappings` is set per name. A gateway needs a chassis MAC address on these VLANs but must not have
    one on external networks, because ovn-controller 23.03.1 keeps replacing the router's MAC address with it after a
    failover.
    """
    return physnet + VLAN_SUFFIX


def watch(external: str) -> str:
    """Return the name of the port and HA chassis group that keep BFD running among an ExternalNetwork's gateways."""
    return f"{external}_watch"


def chassisredirect_port(router: str, external: str) -> str:
    """Return the chassisredirect port that ovn-northd creates in SB, which is bound to the active gateway."""
    return f"cr-{router_port(router, external)}"


def edge_port(gateway_port: str, external: str) -> str:
    """Return the name of an edge router's external port."""
    return f"{gateway_port}_gw_{external}"


def transit_port(router: str) -> str:
    """Return the name of a router's transit port. The double underscore prevents collisions with other ports."""
    return f"{router}__transit"


def edge_port_group_name(router: str) -> str:
    """Return the name of the port group that has the peers of an active-active router's gateway ports."""
    return f"edges_{router.replace('-', '_')}"


def edge_port_group(router: str) -> str:
    """Return the UUID of that port group."""
    return row_uuid("Port_Group", f"Router/{router} edges")


def watch_port(gateway_port: str) -> str:
    """Return the name of the port that enables BFD for the gateways of a gateway router. It forwards no traffic."""
    return f"{gateway_port}__watch"


def edge_router_name(gateway_port: str) -> str:
    """Return the name of the edge router for a gateway port."""
    return f"{gateway_port}_gw"


def edge_router(gateway_port: str) -> str:
    """Return the UUID of the edge router for a gateway port."""
    return row_uuid("Logical_Router", edge_router_name(gateway_port))


@lru_cache(_CACHE_SIZE)
def network_switch(network: str) -> str:
    """Return the UUID of a Network's Logical_Switch."""
    return row_uuid("Logical_Switch", f"Network/{network}")


def external_switch(external: str) -> str:
    """Return the UUID of an ExternalNetwork's Logical_Switch."""
    return row_uuid("Logical_Switch", f"ExternalNetwork/{external}")


def logical_router(router: str) -> str:
    """Return the UUID of a Router's Logical_Router."""
    return row_uuid("Logical_Router", router)


def gateway_group(gateway_port: str) -> str:
    """Return the UUID of a gateway port's HA_Chassis_Group, which has the name of the gateway port."""
    return row_uuid("HA_Chassis_Group", gateway_port)


def load_balancer_group(router: str) -> str:
    """Return the UUID of a Router's Load_Balancer_Group, which has the name of the router."""
    return row_uuid("Load_Balancer_Group", router)


def port_group_name(group: str) -> str:
    """Return the name of a SecurityGroup's port group. Its address sets have the suffixes "_ip4" and "_ip6".

    Names in match expressions cannot contain "-" (ovn-sb(5)), and declared names cannot contain "_".
    """
    return f"sg_{group.replace('-', '_')}"


@lru_cache(_CACHE_SIZE)
def port_group(group: str) -> str:
    """Return the UUID of a SecurityGroup's Port_Group."""
    return row_uuid("Port_Group", group)


def scoped_group_name(group: str, scope: Key) -> str:
    """Return the name of the port group with a SecurityGroup's members behind one Router, or in one Network."""
    return f"{port_group_name(group)}_{scope.kind}_{scope.name.replace('-', '_')}"


@lru_cache(_CACHE_SIZE)
def scoped_group(group: str, scope: Key) -> str:
    """Return the UUID of that port group."""
    return row_uuid("Port_Group", f"{group} {scope}")


def dhcp_port(network: str) -> str:
    """Return the name of the port that has the address of the DHCP server in a Network without a router."""
    return f"{network}_dhcp"


@lru_cache(_CACHE_SIZE)
def dhcp_group(network: str) -> str:
    """Return the UUID of the Port_Group with a Network's ACLs for DHCP."""
    return row_uuid("Port_Group", f"Network/{network} DHCP")


@lru_cache(_CACHE_SIZE)
def dhcp_options(network: str) -> str:
    """Return the UUID of a Network's DHCP_Options."""
    return row_uuid("DHCP_Options", network)


@lru_cache(_CACHE_SIZE)
def dhcpv6_options(network: str) -> str:
    """Return the UUID of a Network's DHCP_Options for IPv6."""
    return row_uuid("DHCP_Options", f"{network} IPv6")


def copp_meter(owner: Key) -> str:
    """Return the name of a Router's Copp row and of its meter."""
    return f"copp_{owner.kind}_{owner.name}"


def copp_owner(meter: str) -> str:
    """Return the object, as Kind/name, of a meter that `copp_meter` has named; "" for another meter."""
    return "/".join(meter.split("_")[1:]) if meter.startswith("copp_Router_") else ""
