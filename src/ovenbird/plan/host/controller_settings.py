"""ovn-controller's settings in `Open_vSwitch.external_ids` (ovn-controller(8), "Configuration"). Pure."""

from __future__ import annotations

from ovenbird.model.addresses import derived_mac
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.plan.declared.names import vlan_physnet

SB_PROBE_MS = 5000
"""ovn-controller finds a silent SB member after this and the same again, then asks the next member."""


def chassis_mac(host: str, physnet: str) -> str:
    """Return the MAC address of what routers send from a host into a physical network, as OVN calls that."""
    return derived_mac("chassis", host, physnet)


def controller_settings(cluster: Cluster, host: Host) -> dict[str, str | None]:
    """Return the settings that do not depend on the host's bridges; None is a key that must be absent."""
    return {
        "system-id": host.name,
        "hostname": host.name,
        "ovn-remote": ",".join(cluster.daemon_remotes(Database.SB)),
        "ovn-encap-type": "geneve",
        "ovn-encap-ip": host.address,
        "ovn-chassis-mac-mappings": _chassis_macs(host),
        "ovn-cms-options": _cms_options(host),
        # A standby gateway already has what it needs when it takes over; other hosts only have what concerns them.
        "ovn-monitor-all": "true" if Role.GATEWAY in host.roles else "false",
        "ovn-remote-probe-interval": str(SB_PROBE_MS),
    }


def _chassis_macs(host: Host) -> str | None:
    """Return which address takes the place of routers' own, which every host has: switches would see it wander.

    That is for VLANs of Networks (ovn-architecture(7), "Multiple localnet logical switches"), and on hosts that never
    carry a router also for what they hand its gateway over the external network.
    """
    also = () if Role.GATEWAY in host.roles else tuple(host.uplinks)
    macs = {name: chassis_mac(host.name, name) for name in (*map(vlan_physnet, host.uplinks), *also)}
    return ",".join(f"{name}:{mac}" for name, mac in sorted(macs.items())) or None


def _cms_options(host: Host) -> str | None:
    """Return what other managers of OVN read of a chassis' purpose: their conventions, not ovn-controller's."""
    options = ["enable-chassis-as-gw"] if Role.GATEWAY in host.roles else []
    options += [f"availability-zones={host.zone}"] if host.zone else []
    return ",".join(options) or None
