"""Every host, declared object and foreign workload with its state, for the web UI's search and lists. Pure."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple

from ovenbird.model.cluster import Host
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, FloatingIP, Key, LoadBalancer, Network, Port, Router
from ovenbird.model.objects.metadata import NetworkObject
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.objects.index_terms import references
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.ipv6 import addresses6_of
from ovenbird.plan.objects.reachability import router_between
from ovenbird.plan.status.rules.load_balancers import load_balancer_health
from ovenbird.plan.status.views.conditions import HEALTHY, WORST_FIRST, Condition, Conditions, worst_of

_MAC = re.compile(r"[0-9a-f]{2}([:-][0-9a-f]{2}){5}|[0-9a-f]{4}(\.[0-9a-f]{4}){2}")


class Entry(NamedTuple):
    """One thing that can be found."""

    key: Key
    where: str
    """Its main address and place."""
    condition: Condition
    terms: frozenset[str]
    """Its name and addresses."""
    text: str
    """All that a part of a word may match."""
    hosts: frozenset[str] = frozenset()


class Terms:
    """The search terms of the declared objects, which change far less often than their states."""

    def __init__(self, view: Inventory) -> None:
        self.by_key = {each.key: _terms_of(each, view) for each in view if isinstance(each.spec, NetworkObject)}


def _terms_of(declared: Declared, view: Inventory) -> tuple[frozenset[str], str]:
    spec, assigned = declared.spec, declared.assigned
    assert isinstance(spec, NetworkObject)
    terms = {declared.name, assigned.address, assigned.mac, *addresses6_of(declared, view)}
    match spec:
        case Network() | ExternalNetwork():
            terms |= {spec.cidr, spec.cidr6 or ""}
        case FloatingIP() | LoadBalancer():
            terms.add(spec.address6 or "")
        case Router():
            terms |= {*assigned.others, *(each.address for port in spec.externals for each in port.outgoing)}
    labels = map("=".join, (spec.labels or {}).items())
    return frozenset(terms - {""}), " ".join((*terms, spec.description or "", spec.set or "", *labels)).lower()


def entries(conditions: Conditions, hosts: Sequence[Host], view: Inventory, terms: Terms) -> list[Entry]:
    """Return all entries, the worst first."""
    found = [*_hosts(conditions, hosts), *_objects(conditions, view, terms)]
    return sorted(found, key=lambda one: (WORST_FIRST.index(one.condition.state), one.key.name, one.key.kind))


def _hosts(conditions: Conditions, hosts: Sequence[Host]) -> Iterator[Entry]:
    for host in hosts:
        terms = frozenset({host.name, host.address, host.endpoint})
        where = f"{host.address}, {', '.join(sorted(role.value for role in host.roles))}"
        yield Entry(Key("Host", host.name), where, conditions.host(host.name), terms, " ".join(terms))


def _objects(conditions: Conditions, view: Inventory, terms: Terms) -> Iterator[Entry]:
    workloads = conditions.workloads
    balancers = {one.view.name: one for one in load_balancer_health(conditions.snapshot)}
    for key, (own, text) in terms.by_key.items():
        if (declared := view.get(key)) is None:
            continue
        found, where, hosts = conditions.declared(*key), declared.assigned.address, list[str]()
        match declared.spec:
            case Port(network=network) if workload := workloads.get(key.name):
                found, hosts = worst_of([found, conditions.workload(workload)]), [workload.host]
                where = f"{where} in {network}, on {workload.host}"
            case Port(network=network) as port:
                is_idle = found.state == HEALTHY and not (port.holders or port.parent)
                found, where = Condition(note="no running workload") if is_idle else found, f"{where} in {network}"
            case Router():
                found = conditions.router(key.name)
                hosts = [port.active for port in conditions.router_ports(key.name) if port.active]
                where = ", on ".join(filter(None, (where, ", ".join(dict.fromkeys(hosts)))))
            case FloatingIP() as spec:
                found = conditions.floating_ip(key.name, spec, router_between(spec.network, spec.port, view) or "")
                where = f"{where} → {spec.port}"
            case LoadBalancer() if key.name in balancers:
                found = conditions.load_balancer(balancers[key.name])
            case Network(cidr=cidr) | ExternalNetwork(cidr=cidr):
                where = cidr
        yield Entry(key, where, found, own, text, frozenset(hosts))
    for name in workloads.keys() - view.of_kind("Port").keys():
        one, own = workloads[name], frozenset({name.lower()})
        where = f"{one.kind.value} on {one.host}"
        yield Entry(Key("Port", name), where, conditions.workload(one), own, name.lower(), frozenset({one.host}))


def matching(found: Sequence[Entry], query: str) -> list[Entry]:
    """Return the entries that have every word of a query. Those with exactly that name or address come first."""
    words = list(map(_canonical, query.lower().split()))
    matches = [one for one in found if all(word in one.text for word in words)]
    return sorted(matches, key=lambda one: one.terms.isdisjoint(words))


def _canonical(word: str) -> str:
    if _MAC.fullmatch(word):
        return bytes.fromhex(re.sub("[.:-]", "", word)).hex(":")
    with suppress(ValueError):
        return str(ip_address(word))
    return word


def related(found: Sequence[Entry], key: Key, view: Inventory) -> list[Entry]:
    """Return what an entry refers to and the hosts that it is on, followed by what refers to it or is on it."""
    used = set(references(declared)) if (declared := view.get(key)) else set()
    if port := view.spec(Port, key.name) if key.kind == "Port" else None:
        used |= set(references(network)) if (network := view.get(Key("Network", port.network))) else set()
    used |= {Key("Host", host) for one in found if one.key == key for host in one.hosts}
    users, host = view.users(key), key.name if key.kind == "Host" else None
    return [one for one in found if one.key in used] + [
        one for one in found if one.key not in used and (one.key in users or host in one.hosts)
    ]


def is_about(key: Key, subject: str, text: str) -> bool:
    """Return whether an event concerns an object or a host."""
    if key.kind == "Host" or (key.kind == "Router" and "/" not in subject):
        words = re.findall(r"[\w.-]*\w", f"{subject} {text}")
        if key.name in (words if key.kind == "Host" else map(router_of, words)):
            return True
    return subject == str(key) or (str(key) in text and str(key) in re.findall(r"\w+/[\w.-]*\w", text))
