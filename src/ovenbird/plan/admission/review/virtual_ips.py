"""Review rules for virtual IPs: settings that have no effect on them, and holders with different groups. Pure."""

from collections.abc import Iterator

from ovenbird.model.objects.kinds import Declared, FloatingIP, Key, LoadBalancer, Network, Port, SecurityGroup
from ovenbird.plan.admission.findings import FieldRef
from ovenbird.plan.admission.review.concerns import Concern, Site
from ovenbird.plan.objects.index_terms import target_ports
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.virtual_ips import common_groups, groups_by_holder, ports_in_group, virtual_ips_of

_IGNORED = {
    "security_groups": "security_groups filters nothing on a virtual IP: the groups of the port that holds it apply",
    "port_security": "port_security has no effect on a virtual IP: that of the port that holds it applies",
    "hosts": "hosts has no effect on a virtual IP: it is on the host of the port that holds it",
}


def ignored_settings(declared: Declared, site: Site) -> Iterator[Concern]:
    """Refuse settings that only a holder can have, unless the virtual IP merely repeats those of its holders."""
    spec = declared.spec
    if not isinstance(spec, Port) or not spec.holders or not (network := site.view.spec(Network, spec.network)):
        return
    holders = [port for name in spec.holders if (port := site.view.spec(Port, name))]
    groups = groups_by_holder(spec, network, site.view).values()
    differs = {
        "security_groups": spec.security_groups is not None
        and any(set(each) != set(spec.security_groups) for each in groups),
        "port_security": not spec.port_security and any(each.port_security for each in holders),
        "hosts": bool(spec.hosts) and any(not each.hosts or set(each.hosts) - set(spec.hosts) for each in holders),
    }
    for field in filter(differs.get, differs):
        yield Concern(
            rule="virtual_ip.ignored_field",
            message=_IGNORED[field],
            places=_places(declared.key, spec, field, field),
            hint=f"remove '{field}' from {declared.key}, and set it on its holders: {', '.join(spec.holders)}",
            is_refused=True,
            blocks_related=False,
        )


def differing_holders(declared: Declared, site: Site) -> Iterator[Concern]:
    """Warn if rules refer to a group that only some holders have, because they do not match the virtual IP."""
    spec, view = declared.spec, site.view
    if not isinstance(spec, Port) or not spec.holders or not (network := view.spec(Network, spec.network)):
        return
    if spec.security_groups is not None:
        return  # see `ignored_settings`
    by_holder, common = groups_by_holder(spec, network, view), common_groups(spec, network, view)
    for group in sorted({group for groups in by_holder.values() for group in groups}.difference(common)):
        if referrers := sorted(view.groups_with_peer(group)):
            lacking = ", ".join(f"Port/{name}" for name, groups in by_holder.items() if group not in groups)
            yield Concern(
                rule="virtual_ip.holders_differ",
                message=f"rules that refer to SecurityGroup/{group} do not match {declared.assigned.address}, because "
                f"not all of its holders are in that group: it is missing on {lacking}",
                places=(*_places(declared.key, spec, "holders", "security_groups"), *map(FieldRef, referrers)),
                hint=f"give all holders the same groups, or allow {declared.assigned.address}/32 in those rules",
            )


def ipv6_to_virtual_ip(declared: Declared, site: Site) -> Iterator[Concern]:
    """Refuse an IPv6 address that is forwarded to a virtual IP."""
    spec = declared.spec
    if not isinstance(spec, FloatingIP | LoadBalancer) or spec.address6 is None:
        return
    for name in (spec.port,) if isinstance(spec, FloatingIP) else target_ports(spec):
        if (port := site.view.spec(Port, name)) and port.holders:
            yield Concern(
                rule="virtual_ip.no_ipv6",
                message=f"address6 cannot be forwarded to Port/{name}: a virtual IP has no IPv6 address",
                places=(FieldRef(declared.key, ("address6",)), FieldRef(Key("Port", name), ("holders",))),
                hint="remove 'address6', or forward it to the port of a workload",
                is_refused=True,
            )


def newly_matched_virtual_ips(old: Declared | None, new: Declared | None, view: InventoryView) -> Iterator[Key]:
    """Yield the virtual IPs with a holder in a group that a changed security group has begun to refer to."""
    if new is not None and isinstance(new.spec, SecurityGroup):
        known = old.spec.referenced_groups if old and isinstance(old.spec, SecurityGroup) else ()
        for group in set(new.spec.referenced_groups).difference(known):
            for port in ports_in_group(Key("SecurityGroup", group), view):
                yield from virtual_ips_of(port, view)


def _places(key: Key, spec: Port, own: str, of_holders: str) -> tuple[FieldRef, ...]:
    holders = (FieldRef(Key("Port", name), (of_holders,)) for name in spec.holders)
    return FieldRef(key, (own,)), *holders, FieldRef(Key("Network", spec.network), ("security_groups",))
