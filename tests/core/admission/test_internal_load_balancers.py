"""Load balancers with an address in a Network: what is refused, what is allocated, and their rows."""

from dataclasses import replace
from ipaddress import ip_address

import pytest
from tests.core.admission.admission_support import BASE, applied, ask, refused
from tests.core.nb_memory import NbMemory
from tests.core.samples import CONTEXT

from ovenbird.model.errors import Refused, UserError
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.admission.admit import admit_delete
from ovenbird.plan.admission.review.concerns import Site
from ovenbird.plan.admission.review.rules import stored_concerns
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.diff import audit, diff
from ovenbird.plan.northbound.dirty import dirty
from ovenbird.plan.objects.inventory import Inventory

DATA = "{kind: Network, name: data, spec: {cidr: 10.0.0.0/24, cidr6: 'fd00::/64', router: r1, dns: [10.0.0.1]}}"
NAMED = DATA.replace("dns:", "domain: data.internal, dns:")
APPS = "{kind: Network, name: apps, spec: {cidr: 10.0.1.0/24, cidr6: 'fd01::/64', router: r1}}"
SPARE = "{kind: Network, name: spare, spec: {cidr: 10.0.2.0/24, router: r1}}"
INNER = "{kind: Router, name: inner, spec: {}}"
ONE = "{kind: Port, name: one, spec: {network: data}}"
TWO = "{kind: Port, name: two, spec: {network: apps}}"
SITE = (BASE, INNER, NAMED, APPS, ONE, TWO)
DB = Key("LoadBalancer", "db")


def balancer(fields: str = "", *, name: str = "db", network: str = "data", target: str = "two") -> str:
    listeners = f"ports: [{{port: 80, targets: [{{port: {target}}}]}}]"
    return f"{{kind: LoadBalancer, name: {name}, spec: {{network: {network}, {listeners}, {fields}}}}}"


def in_nb(inventory: Inventory) -> NbMemory:
    nb = NbMemory()
    nb.execute(audit(inventory, CONTEXT, nb.index))
    return nb


def test_address_differs_from_those_of_ports_and_of_the_health_check() -> None:
    later = "{kind: Port, name: later, spec: {network: data}}"
    inventory = applied(*SITE, balancer("health_check: {}", target="one"), later)
    assigned = inventory.get(DB).assigned
    assert (assigned.address, assigned.others) == ("10.0.0.3", ("data 10.0.0.4",))
    assert inventory.get(Key("Port", "later")).assigned.address == "10.0.0.5"


@pytest.mark.parametrize(
    ("stored", "request_text", "message"),
    [
        ((), balancer("address: 10.0.0.1"), "is the gateway address of Network/data"),
        ((), balancer("address: 10.0.0.2"), "already used by Port/one"),
        ((), balancer("address: 10.0.1.9"), "is outside Network/data"),
        ((), balancer("address6: 'fd00::80'"), "OVN before 23.09"),
        ((), balancer("address6: 'fd00::1'"), "is the gateway address of Network/data"),
        ((), balancer(network="dat"), "Network/dat does not exist"),
        ((), balancer(name="one"), "would both have the DNS name one.data.internal"),
        ((balancer(),), ONE.replace("one", "db"), "would both have the DNS name"),
        ((DATA, balancer(name="one")), NAMED, "would both have the DNS name"),
        ((balancer(),), ONE.replace("data", "data, address: 10.0.0.3"), "already used by LoadBalancer/db"),
        ((balancer(),), balancer("address: 10.0.0.3", name="twin"), "tcp port 80 is already used by LoadBalancer/db"),
        ((balancer(),), APPS.replace("r1", "inner"), "is not attached to Router/r1"),
        ((balancer(),), NAMED.replace("r1", "inner"), "is not attached to Router/inner"),
        ((balancer(),), NAMED.replace("router: r1, ", ""), "Network/data is not attached to a router"),
        (
            (balancer("health_check: {}", target="one"),),
            balancer("address: 10.0.0.4", name="twin"),
            "is the source address of the health checks",
        ),
    ],
)
def test_refusal(stored: tuple[str, ...], request_text: str, message: str) -> None:
    problems = refused(applied(*SITE, *stored), request_text)
    assert any(message in problem.message for problem in problems), problems


def test_limits_of_external_load_balancers_do_not_apply() -> None:
    distributed = "{kind: FloatingIP, name: two, spec: {network: public, port: two, distributed: true}}"
    udp = balancer("address: 10.0.0.3, protocol: udp", name="udp")
    assert applied(*SITE, balancer(), distributed, udp).get(DB)
    assert applied(*SITE, distributed, balancer()).get(DB)
    assert applied(BASE, INNER, DATA.replace("r1", "inner"), ONE, balancer(target="one")).get(DB)


RACK = "{kind: Network, name: rack, spec: {cidr: 10.0.3.0/24, router: r1, physnet: ext, vlan: 201}}"


@pytest.mark.parametrize(
    ("stored", "request_text"),
    [
        ((RACK,), balancer(network="rack")),
        ((RACK.replace(", physnet: ext, vlan: 201", ""), balancer(network="rack")), RACK),
    ],
)
def test_new_address_in_a_vlan_is_refused_where_arp_proxy_does_harm(stored: tuple[str, ...], request_text: str) -> None:
    base = applied(*SITE, *stored)
    with pytest.raises(UserError) as caught:
        ask(base, request_text, here=Capabilities("7.11.0"))
    assert ["cannot reach an address in their own VLAN" in problem.message for problem in caught.value.problems] == [
        True
    ]
    assert "with OVN 23.09 to 26.03" in ask(base, request_text).warnings[0].message


@pytest.mark.parametrize(
    ("schema", "has_proxy"), [("7.0.0", True), ("7.11.0", False), ("7.18.0", False), ("7.19.0", True)]
)
def test_stored_address_in_a_vlan_does_no_harm_and_is_reported(schema: str, has_proxy: bool) -> None:
    stored, here = applied(*SITE, RACK, balancer(network="rack")), Capabilities(schema)
    rows = compile_object(Key("Network", "rack"), stored, replace(CONTEXT, capabilities=here))
    assert any("arp_proxy" in row.columns.get("options", {}) for row in rows) == has_proxy
    assert "vlan.load_balancer" in [concern.rule for concern in stored_concerns(Site(view=stored, capabilities=here))]
    assert ask(stored, balancer(network="rack", target="one"), here=here).changes


def test_its_network_cannot_be_deleted() -> None:
    with pytest.raises(Refused, match="Network/spare cannot be deleted"):
        admit_delete(applied(*SITE, SPARE, balancer(network="spare")), [Key("Network", "spare")])


def test_it_is_on_every_switch_of_its_router_and_not_on_the_router() -> None:
    nb = in_nb(applied(*SITE, balancer()))
    switches = {row["name"] for row in nb.rows["Logical_Switch"].values() if row.get("load_balancer")}
    assert switches == {"blue", "data", "apps"}
    assert not any(row.get("load_balancer") for row in nb.rows["Load_Balancer_Group"].values())
    records = {"db.data.internal": "10.0.0.3", ip_address("10.0.0.3").reverse_pointer: "db.data.internal"}
    assert records in [row["records"] for row in nb.rows["DNS"].values()]


@pytest.mark.parametrize(
    "change",
    [
        SPARE.replace("spare", "new").replace("2.0/", "3.0/"),
        SPARE.replace("r1", "inner"),
        DATA,
        balancer("address: 10.0.0.80"),
        balancer(network="spare"),
        balancer(network="public"),
        "\n---\n".join((NAMED, APPS)).replace("r1", "inner"),
    ],
)
def test_change_and_its_reversal_give_the_rows_of_a_fresh_start(change: str) -> None:
    first, second = applied(*SITE, SPARE, balancer()), applied(*SITE, SPARE, balancer(), change)
    nb = in_nb(first)
    for old, new in ((first, second), (second, first)):
        owners = dirty([declared.key for declared in (*old, *new)], old, new)
        plan = diff(owners, {key: compile_object(key, new, CONTEXT) for key in owners}, nb.index)
        assert not plan.conflicts
        nb.execute(plan)
        assert not audit(new, CONTEXT, nb.index)
        grouped = {uuid for row in nb.rows["Load_Balancer_Group"].values() for uuid in row.get("load_balancer", ())}
        assert bool(grouped) == (new.get(DB).spec.network == "public")
