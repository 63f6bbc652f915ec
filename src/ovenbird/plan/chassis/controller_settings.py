"""ovn-controller's settings in `Open_vSwitch.external_ids` (ovn-controller(8), "Configuration"). Pure."""

from collections.abc import Mapping

from ovenbird.model.addresses import derived_mac
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.plan.objects.names import vlan_physnet

FLOW_BASED_TUNNELS = "ovn-enable-flow-based-tunnels"
"""Since OVN 26.03. Such tunnels have no BFD, so no gateway fails over."""
CONFIRMATIONS = "enable_chassis_nb_cfg_update"
"""An option of NB_Global since OVN 25.09. If it is false, chassis no longer report the `nb_cfg` that they have."""


def flow_based_key(settings: Mapping[str, str], chassis: str) -> str:
    """Return the key that enables flow-based tunnels, or "". A key that ends in the chassis name takes precedence."""
    own_key = f"{FLOW_BASED_TUNNELS}-{chassis}"
    key = own_key if own_key in settings else FLOW_BASED_TUNNELS
    return key if settings.get(key, "").lower() == "true" else ""


def chassis_confirm(nb_options: Mapping[str, str]) -> bool:
    """Return whether chassis confirm changes, given the options of NB_Global."""
    return nb_options.get(CONFIRMATIONS, "").lower() != "false"


def chassis_mac(host: str, physnet: str) -> str:
    """Return the chassis MAC address: the source of routed traffic that a host sends into a physical network."""
    return derived_mac("chassis", host, physnet)


def controller_settings(cluster: Cluster, host: Host) -> dict[str, str | None]:
    """Return the settings that do not depend on the host's bridges.

    A value of None means that the key must be absent.
    """
    return {
        "system-id": host.chassis_name,
        "hostname": host.hostname or host.name,
        "ovn-remote": ",".join(cluster.daemon_remotes(Database.SB)),
        "ovn-encap-type": "geneve",
        "ovn-encap-ip": host.endpoint,
        "ovn-chassis-mac-mappings": _chassis_macs(host),
        "ovn-cms-options": _cms_options(host),
        # A standby gateway monitors everything so that it is ready to take over. Other hosts monitor only their own
        # data.
        "ovn-monitor-all": "true" if Role.GATEWAY in host.roles or host.monitor_all else "false",
        "ovn-remote-probe-interval": str(host.sb_probe_ms),
    }


def _chassis_macs(host: Host) -> str | None:
    """Return the chassis MAC addresses that replace routers' own, which switches would see flapping between hosts.

    They apply to VLAN Networks (ovn-architecture(7), "Multiple localnet logical switches"). On hosts that are not
    gateways, they also apply to traffic that is redirected to the gateway over the external network.
    """
    also = () if Role.GATEWAY in host.roles else tuple(host.uplinks)
    macs = {name: chassis_mac(host.name, name) for name in (*map(vlan_physnet, host.uplinks), *also)}
    macs |= host.chassis_macs
    return ",".join(f"{name}:{mac}" for name, mac in sorted(macs.items())) or None


def _cms_options(host: Host) -> str | None:
    """Return the chassis options that other OVN managers read by convention. ovn-controller does not use them."""
    options = ["enable-chassis-as-gw"] if Role.GATEWAY in host.roles else []
    has_own_zones = any(each.startswith("availability-zones=") for each in host.cms_options)
    options += [f"availability-zones={host.zone}"] if host.zone and not has_own_zones else []
    return ",".join(dict.fromkeys((*options, *host.cms_options))) or None
