"""Refuses a name that would have two meanings in internal DNS. It records its problems in `Findings`."""

from collections.abc import Collection

from ovenbird.model.objects.kinds import Declared, Key, LoadBalancer, Network, Port
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.dns_names import named_networks, names_in
from ovenbird.plan.objects.inventory import InventoryView


def check_dns_names(base: InventoryView, view: InventoryView, changing: Collection[Key], found: Findings) -> None:
    """Check the names around the changed objects. A clash that an older version has accepted is left alone."""
    networks = {name for key in changing if (declared := view.get(key)) and (name := _network_of(declared))}
    scopes = {scope[0].key: scope for name in sorted(networks) if (scope := _scope(name, view))}
    for scope in scopes.values():
        for name, owners in names_in(scope, view).items():
            if len(owners) > 1 and not _has_clashed(name, owners, base):
                _refuse(name, owners, found)


def _network_of(declared: Declared) -> str:
    if isinstance(declared.spec, Port | LoadBalancer):
        return declared.spec.network
    return declared.name if declared.kind == "Network" else ""


def _scope(name: str, view: InventoryView) -> list[Declared]:
    """Return the networks among which the names of a network must be unique."""
    declared = view.get(Key("Network", name))
    if declared is None or not isinstance(declared.spec, Network) or not declared.spec.domain:
        return []
    return (declared.spec.router and named_networks(view, declared.spec.router)) or [declared]


def _has_clashed(name: str, owners: list[Declared], base: InventoryView) -> bool:
    before = [base.get(each.key) for each in owners]
    networks = {_network_of(each) for each in before if each}
    if None in before or len(networks) < len(owners):
        return False
    clashing = names_in(_scope(min(networks), base), base).get(name, ())
    return {each.key for each in clashing} == {each.key for each in owners}


def _refuse(name: str, owners: list[Declared], found: Findings) -> None:
    keys = sorted((each.key for each in owners), reverse=True)
    domains = (FieldRef(Key("Network", _network_of(each)), ("domain",)) for each in owners)
    message = f"{keys[0]} and {keys[1]} would both have the DNS name {name}"
    record = found.warn if found.is_restore else found.problem
    record(message, *found.latest_first(*map(FieldRef, keys)), *domains, hint="rename one of them")
