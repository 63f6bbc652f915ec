"""Refuses a name that would have two meanings in internal DNS. It records its problems in `Findings`."""

from collections import defaultdict
from collections.abc import Collection, Mapping

from ovenbird.model.objects.kinds import Declared, Key, LoadBalancer, Network, Port
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.dns_names import named_networks
from ovenbird.plan.objects.inventory import InventoryView


def check_dns_names(base: InventoryView, view: InventoryView, changing: Collection[Key], found: Findings) -> None:
    """Check the names that a change affects. A clash that an older version has accepted is left alone."""
    for network, keys in sorted(_affected(base, view, changing).items()):
        domain, _ = _naming(network, view)
        scope = _scope(network, view)
        for key in sorted(keys) if domain else ():
            name = f"{key.name}.{domain}"
            owners = _owners(name, scope, view)
            is_new = len(owners) > 1 and not _has_clashed(name, owners, base)
            if is_new and found.once("DNS name", owners[0].key):
                _refuse(name, owners, found)


def _affected(base: InventoryView, view: InventoryView, changing: Collection[Key]) -> Mapping[str, set[Key]]:
    """Return, by network, the ports and load balancers that may have a new name or new neighbors."""
    affected = defaultdict[str, set[Key]](set)
    for declared in filter(None, map(view.get, changing)):
        if network := _network_of(declared):
            affected[network].add(declared.key)
        elif declared.kind == "Network" and _naming(declared.name, base) != _naming(declared.name, view):
            affected[declared.name].update(view.users(declared.key))
    return affected


def _network_of(declared: Declared) -> str:
    return declared.spec.network if isinstance(declared.spec, Port | LoadBalancer) else ""


def _naming(network: str, view: InventoryView) -> tuple[str | None, str | None]:
    """Return the domain and the router of a network."""
    spec = view.spec(Network, network)
    return (spec.domain, spec.router) if spec else (None, None)


def _scope(network: str, view: InventoryView) -> Mapping[str, str]:
    """Return the networks among which the names of a network must be unique, with their domains."""
    domain, router = _naming(network, view)
    names = [each.name for each in named_networks(view, router)] if domain and router else []
    return {name: own for name in names or [network] if (own := _naming(name, view)[0])}


def _owners(name: str, scope: Mapping[str, str], view: InventoryView) -> list[Declared]:
    """Return the ports and load balancers that have a full name. No other objects are read."""
    return [
        declared
        for network, domain in scope.items()
        if name.endswith(f".{domain}")
        for kind in ("LoadBalancer", "Port")
        if (declared := view.get(Key(kind, name.removesuffix(f".{domain}")))) and _network_of(declared) == network
    ]


def _has_clashed(name: str, owners: list[Declared], base: InventoryView) -> bool:
    before = [base.get(each.key) for each in owners]
    networks = {_network_of(each) for each in before if each}
    if None in before or len(networks) < len(owners):
        return False
    return {each.key for each in _owners(name, _scope(min(networks), base), base)} == {each.key for each in owners}


def _refuse(name: str, owners: list[Declared], found: Findings) -> None:
    keys = sorted((each.key for each in owners), reverse=True)
    domains = (FieldRef(Key("Network", _network_of(each)), ("domain",)) for each in owners)
    message = f"{keys[0]} and {keys[1]} would both have the DNS name {name}"
    record = found.warn if found.is_restore else found.problem
    record(message, *found.latest_first(*map(FieldRef, keys)), *domains, hint="rename one of them")
