"""The limits of OVN's DNS responder that `plan.northbound.dns` cannot remove."""

from collections.abc import Iterator

from ovenbird.model.objects.kinds import Declared, Network
from ovenbird.plan.admission.findings import FieldRef
from ovenbird.plan.admission.review.concerns import Concern, Site
from ovenbird.plan.northbound.dns import FIRST_CLIENT_PORT


def domain_concerns(declared: Declared, site: Site) -> Iterator[Concern]:
    """Yield the limits that apply to a network with a domain."""
    spec = declared.spec
    if not isinstance(spec, Network) or spec.domain is None:
        return
    places = (FieldRef(declared.key, ("domain",)),)
    if not site.capabilities.answers_edns:
        yield Concern(
            rule="dns.edns",
            message=f"OVN 23.03.1 does not answer queries with EDNS, so they do not find the names in {spec.domain}",
            places=places,
            hint="in guests, omit 'options edns0' from resolv.conf and use `dig +noedns`, or upgrade to OVN 24.03 or "
            "later; see `ovenbird docs dns-dhcp#limits`",
        )
    if spec.physnet is not None:
        yield Concern(
            rule="dns.vlan",
            message=f"OVN also answers queries for the names in {spec.domain} that arrive from {spec.segment}, "
            "regardless of security groups",
            places=places,
            hint="if a physical router is there, block UDP port 53 to the workloads on it, or remove 'domain'",
        )
    is_isolated = spec.router is None and spec.physnet is None
    has_groups = spec.security_groups or site.view.grouped_ports(declared.key)
    if has_groups and not is_isolated and not site.capabilities.marks_dns_responses:
        yield Concern(
            rule="dns.source_port",
            message=f"with a domain, UDP packets from port 53 of machines outside the network would reach the "
            f"workloads' ports {FIRST_CLIENT_PORT} and above regardless of security groups",
            places=places,
            hint="this OVN version takes them for DNS responses; upgrade to OVN 25.03 or later, or remove 'domain'",
            is_refused=True,
        )
