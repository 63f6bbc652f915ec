"""Review rules for traffic that OVN cannot carry as its sender expects. Pure."""

from collections.abc import Iterator

from ovenbird.model.addresses import PHYSICAL_MTU, geneve_mtu
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, FloatingIP, Key, LoadBalancer, Network, Port, Router
from ovenbird.plan.admission.findings import FieldRef
from ovenbird.plan.admission.review.concerns import Concern, Site
from ovenbird.plan.objects.gateway_ports import has_edge_routers
from ovenbird.plan.objects.mtu import is_tunnelled


def physical_machines(declared: Declared, site: Site) -> Iterator[Concern]:
    """Warn about a VLAN network whose router has no active gateway that could route for its physical machines."""
    spec = declared.spec
    router = site.view.spec(Router, spec.router) if isinstance(spec, Network) and spec.physnet else None
    if isinstance(spec, Network) and spec.router and router and (router.external is None or has_edge_routers(router)):
        yield Concern(
            rule="vlan.duplicates",
            message=f"machines outside OVN on VLAN {spec.vlan} must not use Router/{spec.router}: every host with an "
            "uplink would route their packets, which then arrive several times",
            places=(FieldRef(declared.key, ("router",)), FieldRef(Key("Router", spec.router), ("external",))),
            hint="for such machines, give the router an external network and the mode active-standby or shared",
        )


def balancer_in_vlan(declared: Declared, site: Site) -> Iterator[Concern]:
    """Refuse a load balancer's address in a VLAN network, where OVN cannot answer ARP for it without harm."""
    spec = declared.spec
    network = site.view.spec(Network, spec.network) if isinstance(spec, LoadBalancer) else None
    if not isinstance(spec, LoadBalancer) or network is None or network.physnet is None:
        return
    is_affected = site.capabilities.arp_proxy_answers_localnet
    when = "with this version of OVN" if is_affected else "with OVN 23.09 to 26.03"
    yield Concern(
        rule="vlan.load_balancer",
        message=f"the workloads of Network/{spec.network} cannot reach an address in their own VLAN {when}: to answer "
        "ARP for it, every host would have to answer for every workload, which misleads the switches",
        places=(FieldRef(declared.key, ("network",)), FieldRef(Key("Network", spec.network), ("physnet",))),
        hint=f"give the load balancer an address in a network of Router/{network.router} that has no 'physnet'; its "
        "targets and clients can stay in the VLAN",
        is_refused=is_affected,
    )


def stateless_path_mtu(declared: Declared, site: Site) -> Iterator[Concern]:
    """Warn that stateless NAT leaves the packet in an ICMP error untranslated."""
    if isinstance(declared.spec, FloatingIP) and declared.spec.stateless:
        yield Concern(
            rule="path_mtu.stateless",
            message="stateless NAT does not translate the packet that an ICMP error quotes, so the workload does not "
            "learn a smaller path MTU, and its large packets to such a peer are lost",
            places=(FieldRef(declared.key, ("stateless",)),),
            hint="set net.ipv4.tcp_mtu_probing=1 in the workload, or remove 'stateless'; see `ovenbird docs "
            "vlan-mtu#path-mtu-discovery`",
        )


def network_path_mtu(declared: Declared, site: Site) -> Iterator[Concern]:
    """Warn about a network whose MTU the router enforces only after it has translated the destination."""
    spec = declared.spec
    if not isinstance(spec, Network) or spec.mtu is None or not (router := site.view.spec(Router, spec.router)):
        return
    unlimited = geneve_mtu(site.underlay_mtu) if is_tunnelled(spec, router) else PHYSICAL_MTU
    for name in (each.network for each in router.externals):
        if (external := site.view.spec(ExternalNetwork, name)) and spec.mtu < min(external.mtu, unlimited):
            yield Concern(
                rule="path_mtu.network",
                message=f"UDP datagrams of more than {spec.mtu} bytes that arrive from {name} through NAT or a load "
                "balancer are dropped, and the ICMP error quotes the internal address, so their sender ignores it",
                places=(FieldRef(declared.key, ("mtu",)), FieldRef(Key("ExternalNetwork", name), ("mtu",))),
                hint="TCP is not affected; for UDP, remove 'mtu' or give the external network the same one",
            )


def migration_without_tls(declared: Declared, site: Site) -> Iterator[Concern]:
    """Warn that hosts do not copy the connections of a migrating port."""
    if isinstance(declared.spec, Port) and len(set(declared.spec.hosts)) > 1 and not site.has_tls:
        yield Concern(
            rule="migration.no_tls",
            message="without TLS, hosts do not copy a migrating port's connections, so those through a security group "
            "or a load balancer can break",
            places=(FieldRef(declared.key, ("hosts",)),),
            hint="see `ovenbird docs enable-tls`",
        )
