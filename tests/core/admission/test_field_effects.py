"""No field is accepted and then ignored: changing any field has an effect, or is refused, or gets a warning.

The fields are enumerated from the models, so a new field fails here until it has values in `VALUES`.
"""

import copy
import json
import re
from collections.abc import Iterator
from functools import cache
from typing import Any, get_args

import pytest
from pydantic import BaseModel, ValidationError
from tests.core.admission.admission_support import applied, ask

from ovenbird.model.errors import UserError
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import CLUSTER_KINDS, KINDS, Key, Router
from ovenbird.model.objects.metadata import METADATA
from ovenbird.plan.admission.admit import AdmissionContext, admit
from ovenbird.plan.admission.review.concerns import Site
from ovenbird.plan.admission.review.rules import stored_concerns
from ovenbird.plan.capabilities import NB_SCHEMAS, Capabilities
from ovenbird.plan.gateway_host.probes.ip_targets import ip_targets
from ovenbird.plan.gateways.ports import router_needs
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.port_settings import declared_settings
from ovenbird.plan.objects.rows import Placement

Specs = dict[str, Any]
"""Specs by "Kind/name". The fields of the objects named "it" and "public" change."""

LIMIT = {"rate_kbit_s": 1000}
QOS = {"in": LIMIT, "out": LIMIT, "dscp": 1}
GATEWAY_PORT = {"network": "public", "qos": QOS}
OUTGOING = [{"address": "172.16.0.20", "networks": ["other"], "ports": ["other"]}]
RULES = [{"protocol": "tcp"}, {"protocol": "icmp"}]
SITE: Specs = {
    "ExternalNetwork/public": {"physnet": "ext", "cidr": "172.16.0.0/24", "gateway": "172.16.0.254"},
    "ExternalNetwork/partner": {"physnet": "dmz", "vlan": 9, "cidr": "172.17.0.0/24", "gateway": "172.17.0.254"},
    "ExternalNetwork/spare": {"physnet": "dmz", "vlan": 10, "cidr": "172.18.0.0/24"},
    "SecurityGroup/it": {"in": RULES, "out": RULES},
    "SecurityGroup/other": {},
    "Router/it": {"external": GATEWAY_PORT, "routes": [{"to": "10.67.0.0/24", "via": "10.0.0.11"}]},
    "Router/other": {},
    "Network/it": {"cidr": "10.0.0.0/24", "router": "it", "dns": ["10.9.9.9"]},
    "Network/other": {"cidr": "10.0.1.0/24", "router": "it"},
    "Port/it": {"network": "it", "qos": QOS},
    "Port/peer": {"network": "it"},
    "Port/target": {"network": "it"},
    "Port/other": {"network": "other"},
    "FloatingIP/it": {"network": "public", "port": "it", "qos": QOS},
    "LoadBalancer/it": {
        "network": "public",
        "ports": [{"port": 80, "targets": [{"port": "target"}]}],
        "health_check": {},
    },
}
DUAL = {
    "ExternalNetwork/public": {"cidr6": "2001:db8::/64"},
    "Network/it": {"cidr6": "fd00::/64"},
    "Network/other": {"cidr6": "fd00:1::/64"},
}
INTERNAL = {"Router/it": {"external": None}, "FloatingIP/it": None, "LoadBalancer/it": None}
INTERNAL |= {"Router/other": {"external": {"network": "public"}}}  # keeps the external network in use
ISOLATED = {**INTERNAL, "Router/it": {"external": None, "routes": []}, "Network/it": {"router": None}}
FURTHER = {"network": "partner", "qos": QOS, "outgoing": [{"address": "172.17.0.20", "networks": ["other"]}]}
PINNED = {f"Port/{name}": {"address": f"10.0.0.{at}"} for at, name in enumerate(("it", "peer", "target"), 20)}
CONTEXTS: dict[str, tuple[Specs, ...]] = {
    "IPv4": (),
    **{
        mode: (DUAL, {"Router/it": {"gateways": {"mode": mode}}})
        for mode in ("active-standby", "shared", "gateway-router", "active-active")
    },
    "one gateway": ({"Router/it": {"gateways": {"count": 1}}},),
    "no SNAT": (DUAL, {"Router/it": {"external": {**GATEWAY_PORT, "snat": False}}}),
    "outgoing": ({"Router/it": {"external": {**GATEWAY_PORT, "outgoing": OUTGOING}}},),
    "further": (
        DUAL,
        {"Router/it": {"further": [FURTHER]}, "ExternalNetwork/partner": {"cidr6": "2001:db8:1::/64"}},
        {"LoadBalancer/it": None},
    ),
    "further, no options": ({"Router/it": {"further": [{"network": "partner"}]}, "LoadBalancer/it": None},),
    "VLANs": ({"Network/it": {"physnet": "ext", "vlan": 5}, "Network/other": {"physnet": "ext", "vlan": 6}},),
    "bridged": (
        {"Network/it": {"physnet": "ext", "vlan": 5}, "Network/other": {"physnet": "ext", "vlan": 6}},
        {"Router/it": {"gateways": {"redirect": "bridged"}}},
    ),
    "untagged": (ISOLATED, {"Network/it": {"physnet": "dmz", "untagged": True}}, PINNED),
    "trunk": ({"Port/it": {"parent": "peer", "vlan": 5, "qos": None}},),
    "no external network": (DUAL, INTERNAL),
    "no router": (DUAL, ISOLATED),
    "no DHCP": (DUAL, {"Network/it": {"dhcp": False}}),
    "no DHCP or router": (ISOLATED, {"Network/it": {"dhcp": False}}),
    "virtual IP": (DUAL, {"Port/it": {"holders": ["peer"], "qos": None}}),
    "virtual target": (DUAL, {"Port/target": {"holders": ["peer"]}}),
    "distributed": (DUAL, {"FloatingIP/it": {"distributed": True}}),
    "stateless": (DUAL, {"FloatingIP/it": {"stateless": True}}),
    "UDP": (DUAL, {"LoadBalancer/it": {"protocol": "udp", "address6": "2001:db8::80"}}),
}
"""Changes to `SITE`. None removes an object."""

BOTH, OTHER = (False, True), (["other"],)
ADDRESSES, ADDRESSES6 = ("172.16.0.30", "172.17.0.30"), ("2001:db8::30", "2001:db8:1::30")
VALUES: dict[str, dict[str, tuple[Any, ...]]] = {
    "ExternalNetwork": {
        "physnet": ("dmz",),
        "vlan": (7,),
        "cidr": ("172.16.0.0/23",),
        "gateway": ("172.16.0.253", None),
        "pool": (["172.16.0.10-172.16.0.99"],),
        "mtu": (1400,),
        "cidr6": ("2001:db8:7::/64",),
        "gateway6": ("fe80::1",),
        "monitors": (["198.51.100.1"],),
    },
    "SecurityGroup": {"log_dropped": BOTH},
    **{
        rule: {
            "protocol": ("udp",),
            "ports": ([22],),
            "types": (["echo-request"],),
            peers: (["10.0.0.0/8"],),
            f"{peers}_groups": OTHER,
            "log": BOTH,
        }
        for rule, peers in (("InRule", "from"), ("OutRule", "to"))
    },
    "Network": {
        "cidr": ("10.0.0.0/25",),
        "router": ("other", "it"),
        "gateway": ("10.0.0.100",),
        "dhcp": BOTH,
        "dns": (["10.8.8.8"],),
        "domain": ("example.org",),
        "mtu": (1300,),
        "physnet": ("dmz",),
        "vlan": (7,),
        "untagged": BOTH,
        "cidr6": ("fd00:7::/64",),
        "dhcp6": BOTH,
        "dns6": (["fd00::53"],),
        "security_groups": OTHER,
    },
    "RouterExternal": {
        "network": ("spare",),
        "address": ADDRESSES,
        "snat": BOTH,
        "address6": ADDRESSES6,
        "snat6": BOTH,
    },
    "Outgoing": {"address": ADDRESSES, "networks": (["it"],), "ports": (["peer"], ["other", "it"])},
    "RouterGateways": {
        "mode": ("active-standby", "shared", "gateway-router", "active-active"),
        "active": (3,),
        "count": (2,),
        "zones": (["east"],),
        "failback": ("preempt", "manual"),
        "failback_delay_s": (5,),
        "redirect": ("overlay", "bridged"),
    },
    "Route": {"to": ("10.68.0.0/24",), "via": ("10.0.0.12",), "snat": (True,)},
    "Router": {"max_connections": (100,)},
    "Port": {
        "max_connections": (100,),
        "network": ("other",),
        "address": ("10.0.0.30",),
        "mac": ("0a:00:00:00:00:30",),
        "port_security": BOTH,
        "security_groups": OTHER,
        "holders": (["target"],),
        "hosts": (["h1"],),
        "parent": ("target",),
        "vlan": (7,),
    },
    "Qos": {"dscp": (46,)},
    "Limit": {"rate_kbit_s": (2000,), "burst_kbit": (9000,)},
    "FloatingIP": {
        "network": ("partner",),
        "port": ("other",),
        "address": ADDRESSES,
        "distributed": BOTH,
        "stateless": BOTH,
        "address6": ADDRESSES6,
    },
    "LoadBalancer": {
        "network": ("partner",),
        "address": ADDRESSES,
        "address6": ADDRESSES6,
        "protocol": ("tcp", "udp"),
        "affinity": ("client",),
    },
    "BalancedPort": {"port": (81,)},
    "Target": {"port": ("other",), "target_port": (8080,)},
    "HealthCheck": dict.fromkeys(("interval_s", "timeout_s", "failures", "successes"), (7,)),
}
"""Other values for each field, by model. Fields that hold further models need none."""
ONE_VALUE = {("RouterGateways", "failover")}
ALWAYS_REFUSED = {("LoadBalancer", "network"), ("Network", "untagged")}
"""Fields that cannot change alone.

A load balancer's router has only one external network, and a network with `physnet` needs either `vlan` or `untagged`.
"""

PLACEMENT = Placement(
    routers=dict.fromkeys(("other", "it", "it_1", "it_2", "it_3", "it_partner", "it_spare"), (("g1", 100),))
)
NEWEST = Capabilities(max(NB_SCHEMAS.values(), key=lambda version: [*map(int, version.split("."))]))
Path = tuple[str | int, ...]


def models_in(annotation: Any) -> list[type[BaseModel]]:
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        return [annotation]
    return [model for each in get_args(annotation) for model in models_in(each)]


def fields_of(model: type[BaseModel]) -> Iterator[tuple[str, str]]:
    for name, field in model.model_fields.items():
        if name in METADATA:  # they are meant to have no effect
            continue
        nested = models_in(field.annotation)
        yield from fields_of(nested[0]) if nested else [(model.__name__, field.alias or name)]


FIELDS = sorted(
    {field for model in KINDS.values() if model not in CLUSTER_KINDS for field in fields_of(model)} - ONE_VALUE
)


def places_in(value: Any, path: Path) -> Iterator[tuple[tuple[str, str], Path, Any]]:
    """Yield every field in a spec, with its path and value."""
    if isinstance(value, tuple):
        for at, item in enumerate(value):
            yield from places_in(item, (*path, at))
    elif isinstance(value, BaseModel):
        for name, field in type(value).model_fields.items():
            there, item = (*path, field.alias or name), getattr(value, name)
            yield (type(value).__name__, field.alias or name), there, item
            yield from places_in(item, there)


def admitted(specs: Specs) -> tuple[Inventory, set[str]]:
    """Return the objects and the warnings."""
    keyed = ((Key(*key.split("/")), json.dumps(spec)) for key, spec in specs.items())
    documents = [Document(*key, KINDS[key.kind].model_validate_json(spec)) for key, spec in keyed]
    physnets, around = frozenset(("ext", "dmz")), AdmissionContext(capabilities=NEWEST)
    admission = admit(Inventory(), documents, physnets=physnets, underlay_mtu=1500, revision=1, around=around)
    return Inventory(each.new for each in admission.changes), {each.message for each in admission.warnings}


def effects(inventory: Inventory) -> dict[object, object]:
    """Return everything that the controller and the hosts derive from the objects."""
    context = CompileContext(placement=PLACEMENT)
    found: dict[object, object] = {each.key: compile_object(each.key, inventory, context) for each in inventory}
    found["interface"] = declared_settings("it", inventory, context.underlay_mtu)
    found["zone limits"] = [getattr(each.spec, "max_connections", None) for each in inventory]
    external = inventory.of_kind("ExternalNetwork")
    found["IP probes"] = ip_targets({name: network.spec.model_dump() for name, network in external.items()}, {})
    for need in router_needs(inventory):
        gateways = inventory.spec(Router, router_of(need.name)).gateways
        found[need.name] = need, gateways.failback, gateways.failback_delay_s
    return found


@cache
def site_of(context: str) -> tuple[Specs, Inventory, set[str], dict[object, object]]:
    specs = dict(SITE)
    for key, fields in (item for changes in CONTEXTS[context] for item in changes.items()):
        specs[key] = fields and {**specs[key], **fields}
    specs = json.loads(json.dumps({key: spec for key, spec in specs.items() if spec is not None}))
    inventory, warnings = admitted(specs)
    return specs, inventory, warnings, effects(inventory)


def changed(specs: Specs, path: Path, value: Any) -> Specs:
    place = specs = copy.deepcopy(specs)
    for step in path[:-1]:
        place = place[step] if isinstance(step, int) else place.setdefault(step, {})
    place[path[-1]] = value
    return specs


def outcome(context: str, path: Path, value: Any) -> str:
    specs, before, warned, derived = site_of(context)
    try:
        after, warnings = admitted(changed(specs, path, value))
    except ValidationError, UserError:
        return "refused"
    now = effects(after)
    keys = {each.key for each in before}
    assert {key for key in keys if derived[key] != now[key]} <= dirty(keys, before, after)
    # A field that was already reported as ignored may change without a new warning.
    if warnings - warned or any(re.search(f"['.]{path[-1]}' has no effect", each) for each in warnings):
        return "warned"
    return "effective" if now != derived else "ignored"


@pytest.mark.parametrize(("model", "field"), FIELDS)
def test_changing_a_field_has_an_effect_or_is_reported(model: str, field: str) -> None:
    outcomes = {
        f"{context}: {path} = {value}": outcome(context, path, value)
        for context in CONTEXTS
        for each in site_of(context)[1]
        if each.name in ("it", "public")
        for identity, path, current in places_in(each.spec, (str(each.key),))
        if identity == (model, field)
        for value in VALUES[model][field]
        if (tuple(value) if isinstance(value, list) else value) != current
    }
    assert [case for case, result in outcomes.items() if result == "ignored"] == []
    assert "effective" in outcomes.values() or (model, field) in ALWAYS_REFUSED, outcomes


BASE = """\
- {kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24}}
- {kind: ExternalNetwork, name: partner, spec: {physnet: dmz, cidr: 172.17.0.0/24}}
- {kind: Network, name: blue, spec: {cidr: 10.0.0.0/24, router: r1}}
- {kind: Network, name: lone, spec: {cidr: 10.0.1.0/24, gateway: 10.0.1.254}}
- {kind: Port, name: vm1, spec: {network: blue}}
- {kind: Port, name: first, spec: {network: lone, address: 10.0.1.1}}
- {kind: Router, name: r2, spec: {external: {network: partner}, gateways: {mode: shared}}}
- kind: Router
  name: r1
  spec: {external: {network: public, outgoing: [{address: 172.16.0.9, networks: [blue], ports: [vm1]}]}}
"""
TWICE = "[{address: 172.16.0.8, networks: [blue]}, {address: 172.16.0.9, networks: [blue]}]"
SHARING = "{external: [{network: public}, {network: partner}], gateways: {mode: shared, count: 2}}"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("{kind: FloatingIP, name: f, spec: {network: public, port: vm1}}", "its traffic uses FloatingIP/f"),
        ("{kind: Port, name: vm1, spec: {network: lone}}", "Port/vm1 is not behind this router"),
        ("{kind: Network, name: blue, spec: {cidr: 10.0.0.0/24}}", "Network/blue is not behind this router"),
        (f"{{kind: Router, name: r1, spec: {{external: {{network: public, outgoing: {TWICE}}}}}}}", "an earlier entry"),
        (f"{{kind: Router, name: r1, spec: {SHARING}}}", "differs from that of Router/r2"),
        ("{kind: Network, name: n, spec: {cidr: 10.0.2.0/24, gateway: 10.0.2.9}}", "no default route"),
        ("{kind: Network, name: n, spec: {cidr: 10.0.2.0/24, router: r1, cidr6: 'fd00::/64', mtu: 1200}}", "1280"),
    ],
)
def test_apply_and_check_report_a_field_that_another_setting_overrides(text: str, words: str) -> None:
    assert not list(stored_concerns(Site(view=applied(BASE))))
    assert any(words in each.message for each in ask(applied(BASE), text).warnings)
    assert any(words in each.message for each in stored_concerns(Site(view=applied(BASE, text))))


def test_floating_ip_replaces_the_outgoing_address_of_its_port() -> None:
    before = applied(BASE)
    after = applied(BASE, "{kind: FloatingIP, name: f, spec: {network: public, port: vm1}}")
    port, context = Key("Port", "vm1"), CompileContext()
    counts = [sum(row.table == "NAT" for row in compile_object(port, each, context)) for each in (before, after)]
    assert counts == [1, 0]
    assert port in dirty([Key("FloatingIP", "f")], before, after) & dirty([Key("FloatingIP", "f")], after, before)
