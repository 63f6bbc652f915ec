"""The rules that both `apply` and `ovenbird check` use, so that stored objects get the same warnings as new ones. Pure.

A request is warned about each concern of the objects that it changes, and about those that it causes in related
objects. Only a new concern can refuse a request, so an object that an older version accepted never blocks a change
or the restore of a backup.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from ovenbird.model.objects.kinds import Declared, FloatingIP, Key, Network
from ovenbird.plan.admission.findings import Findings
from ovenbird.plan.admission.review.concerns import Concern, Rule, Site
from ovenbird.plan.admission.review.dns import domain_concerns
from ovenbird.plan.admission.review.foreign_ports import address_of_foreign_port
from ovenbird.plan.admission.review.host_networks import address_of_host, network_of_hosts
from ovenbird.plan.admission.review.ignored_fields import ignored_fields
from ovenbird.plan.admission.review.paths import (
    balancer_in_vlan,
    migration_without_tls,
    network_path_mtu,
    physical_machines,
    stateless_path_mtu,
)
from ovenbird.plan.admission.review.routes import route_concerns
from ovenbird.plan.admission.review.targets import balancers_filtered_by, blocked_targets
from ovenbird.plan.admission.review.trunks import next_hops_in_trunks, trunk_concerns
from ovenbird.plan.admission.review.virtual_ips import (
    differing_holders,
    ignored_settings,
    ipv6_to_virtual_ip,
    newly_matched_virtual_ips,
)
from ovenbird.plan.objects.index_terms import references
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.reachability import outgoing_router

RULES: Mapping[str, tuple[Rule, ...]] = {
    "ExternalNetwork": (ignored_fields, network_of_hosts),
    "Network": (
        ignored_fields,
        domain_concerns,
        physical_machines,
        network_path_mtu,
        address_of_host,
        address_of_foreign_port,
        network_of_hosts,
    ),
    "Router": (ignored_fields, route_concerns, next_hops_in_trunks, address_of_host, address_of_foreign_port),
    "Port": (
        ignored_settings,
        differing_holders,
        migration_without_tls,
        trunk_concerns,
        address_of_host,
        address_of_foreign_port,
    ),
    "FloatingIP": (ipv6_to_virtual_ip, stateless_path_mtu, address_of_host, address_of_foreign_port),
    "LoadBalancer": (ipv6_to_virtual_ip, address_of_host, address_of_foreign_port, balancer_in_vlan, blocked_targets),
}
"""The rules for each kind."""


def stored_concerns(site: Site) -> Iterator[Concern]:
    """Yield the concerns of all objects."""
    for kind in RULES:
        for declared in site.view.of_kind(kind).values():
            yield from _concerns(declared, site)


def review(base: InventoryView, site: Site, changing: Collection[Key], found: Findings) -> None:
    """Record the concerns of a request that turns `base` into `site.view`."""
    before, is_restore = replace(site, view=base), found.is_restore
    for key in dict.fromkeys((*changing, *sorted(_related(base, site.view, changing)))):
        concerns = _concerns(site.view.get(key), site)
        known = {each.identity for each in _concerns(base.get(key), before)} if concerns else set()
        for each in concerns:
            is_new = each.identity not in known
            if is_new or key in changing:
                is_refused = is_new and each.is_refused and (each.blocks_related or key in changing)
                record = found.problem if is_refused and not is_restore else found.warn
                record(each.message, *each.places, hint=each.hint)


def _concerns(declared: Declared | None, site: Site) -> list[Concern]:
    return [each for rule in RULES.get(declared.kind, ()) for each in rule(declared, site)] if declared else []


def _related(base: InventoryView, view: InventoryView, changing: Collection[Key]) -> set[Key]:
    """Return the objects that the changed ones refer to or referred to, and the objects that refer to them."""
    related = set[Key]()
    for key in changing:
        old, new = base.get(key), view.get(key)
        related.update(references(new) if new else (), newly_matched_virtual_ips(old, new, view))
        if old:
            related.update(references(old), view.users(key) if _affects_users(old, new) else ())
        if old and key.kind == "SecurityGroup":
            related.update(balancers_filtered_by(key, view))
        # A router refers to the ports of its outgoing addresses without depending on them.
        if new and isinstance(new.spec, FloatingIP):
            related.update(filter(None, (outgoing_router(new.spec.port, view),)))
        elif old and key.kind == "Port":
            related.update(filter(None, (outgoing_router(key.name, base),)))
    return related


def _affects_users(old: Declared, new: Declared | None) -> bool:
    """Whether a change can cause concerns in the objects that refer to it. Those of groups and networks are many."""
    if new and isinstance(old.spec, Network) and isinstance(new.spec, Network):
        return (old.spec.security_groups, old.spec.physnet) != (new.spec.security_groups, new.spec.physnet)
    return old.kind != "SecurityGroup"
