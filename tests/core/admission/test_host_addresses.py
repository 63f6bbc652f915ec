"""Admission knows the hosts: their addresses, their VLANs and their bonds."""

from dataclasses import replace

import pytest

from ovenbird.controller.store.proposals import Observed, admitted
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.errors import UserError
from ovenbird.model.manifests.cluster_file import parse_cluster
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import Document, parse_documents
from ovenbird.model.objects.kinds import Assigned, Declared, Key
from ovenbird.plan.admission.host_addresses import host_addresses
from ovenbird.plan.admission.review.concerns import Site
from ovenbird.plan.admission.review.rules import stored_concerns
from ovenbird.plan.admission.uplinks import HostLinks
from ovenbird.plan.capabilities import BASELINE
from ovenbird.plan.objects.change import Admission

HOSTS = """
name: blue
hosts:
  - {name: h1, address: 10.0.0.1, tunnel_address: 10.0.1.1, roles: [central, gateway], uplinks: {ext: bond0}}
  - {name: h2, address: 10.0.0.2, tunnel_address: 10.0.1.3, roles: [gateway], uplinks: {ext: bond0}}
"""
CLUSTER = replace(parse_cluster(HOSTS).cluster, declared=True)
TUNNELS = "{kind: ExternalNetwork, name: e, spec: {physnet: ext, vlan: 10, cidr: 10.0.1.0/24}}"
ROUTER = "{kind: Router, name: r, spec: {external: {network: e}}}"
BEHIND = (
    "{kind: Network, name: n, spec: {cidr: 192.168.1.0/24, router: r}}",
    "{kind: Port, name: vm, spec: {network: n}}",
)
FLOATING = "{kind: FloatingIP, name: f, spec: {network: e, port: vm}}"
VLAN = "{kind: Network, name: v, spec: {physnet: ext, vlan: 20, cidr: 10.0.0.0/24, gateway: 10.0.0.254}}"
H2 = "{kind: Host, name: h2, spec: {address: 10.0.0.2, tunnel_address: %s, roles: [gateway], uplinks: {ext: %s}}}"


@pytest.fixture
def state() -> DeclaredState:
    state = DeclaredState()
    for key, spec in objects_from_cluster(CLUSTER).items():
        state.inventory.put(Declared(kind=key.kind, name=key.name, spec=spec))
    return state


def apply(state: DeclaredState, *texts: str, links: HostLinks | None = None) -> Admission:
    documents = parse_documents("\n---\n".join(texts), "f.yaml")
    observed = Observed(interfaces=links and {"h2": links})
    admission = admitted(state, CLUSTER, documents, capabilities=BASELINE, observed=observed)
    for change in admission.effective:
        state.inventory.put(change.new)
    return admission


def refusal(state: DeclaredState, *texts: str, links: HostLinks | None = None) -> str:
    with pytest.raises(UserError) as caught:
        apply(state, *texts, links=links)
    (problem,) = caught.value.problems
    return problem.render()


def address(state: DeclaredState, kind: str, name: str) -> str:
    return state.inventory.get(Key(kind, name)).assigned.address


def test_allocation_skips_the_hosts_and_warns_about_their_tunnel_network(state):
    (warning,) = apply(state, TUNNELS, ROUTER, *BEHIND, FLOATING).warnings
    assert (address(state, "Router", "r"), address(state, "FloatingIP", "f")) == ("10.0.1.2", "10.0.1.4")
    assert "10.0.1.1, the tunnel address of h1" in warning.message


def test_external_network_may_contain_the_management_addresses_and_have_a_host_as_its_gateway(state):
    shared = "{kind: ExternalNetwork, name: e, spec: {physnet: ext, cidr: 10.0.0.0/24, gateway: 10.0.0.1}}"
    assert apply(state, shared, ROUTER).warnings == ()
    assert address(state, "Router", "r") == "10.0.0.3"


def test_only_a_network_on_the_wire_avoids_the_hosts(state):
    overlay = "{kind: Network, name: o, spec: {cidr: 10.0.0.0/24}}"
    ports = (f"{{kind: Port, name: {name}1, spec: {{network: {name}}}}}" for name in "ov")
    warnings = apply(state, overlay, VLAN, *ports).warnings
    assert (address(state, "Port", "o1"), address(state, "Port", "v1")) == ("10.0.0.2", "10.0.0.3")
    assert {warning.name for warning in warnings if "the address of h1" in warning.message} == {"v"}
    on_the_wire = overlay.replace("cidr", "physnet: ext, vlan: 21, cidr")
    assert "Port/o1: 10.0.0.2 is the address of h2" in refusal(state, on_the_wire)


@pytest.mark.parametrize(
    "text",
    [
        ROUTER.replace("network: e", "network: e, address: 10.0.1.3"),
        ROUTER.replace("network: e", "network: e, outgoing: [{address: 10.0.1.3, networks: [n]}]"),
        FLOATING.replace("port: vm", "port: vm, address: 10.0.1.3"),
        "{kind: LoadBalancer, name: l, spec: {network: e, address: 10.0.1.3, "
        "ports: [{port: 1, targets: [{port: vm}]}]}}",
    ],
)
def test_declared_address_of_a_host_is_refused(state, text):
    apply(state, TUNNELS, ROUTER, *BEHIND)
    assert "10.0.1.3 is the tunnel address of h2" in refusal(state, text)


def test_default_gateway_of_a_vlan_network_is_refused_if_a_host_has_it(state):
    routed = "{kind: Network, name: v, spec: {physnet: ext, vlan: 20, cidr: 10.0.0.0/24, router: r}}"
    assert "set another 'gateway'" in refusal(state, TUNNELS, ROUTER, routed)


def test_host_cannot_take_the_address_of_a_router(state):
    apply(state, TUNNELS, ROUTER)
    assert "10.0.1.2 is already used by Router/r" in refusal(state, H2 % ("10.0.1.2", "bond0"))
    apply(state, H2 % ("10.0.1.4", "bond0"), *BEHIND, FLOATING)
    assert address(state, "FloatingIP", "f") == "10.0.1.5"


def test_conflict_that_an_older_version_stored_is_reported_and_blocks_nothing(state):
    apply(state, TUNNELS, ROUTER)
    router = state.inventory.get(Key("Router", "r"))
    old = replace(router, assigned=Assigned(address="10.0.1.3", mac=router.assigned.mac))
    restore = [Document("Router", "r", old.spec, was=old)]
    (change,) = admitted(state, CLUSTER, restore, capabilities=BASELINE, observed=Observed()).effective
    state.inventory.put(change.new)
    site = Site(view=state.inventory, host_addresses=host_addresses(CLUSTER))
    assert {concern.rule for concern in stored_concerns(site)} == {"host.shared_network", "host.address_taken"}
    assert apply(state, ROUTER.replace("network: e", "network: e, snat: false"))


def test_workload_network_in_a_vlan_of_the_hosts_is_reported(state):
    apply(state, VLAN.replace("10.0.0.", "10.7.0."))

    def messages(segment: str) -> list[str]:
        site = Site(view=state.inventory, host_vlans={segment: "tunnels on h1"})
        return [concern.message for concern in stored_concerns(site) if concern.rule == "host.shared_network"]

    assert ["tunnels on h1" in message for message in messages("ext:20")] == [True]
    assert messages("ext:10") == []


def test_bond_member_is_refused_with_the_name_of_its_bond(state):
    links = HostLinks(usable=("bond0", "eth0"), bond_of={"eth1": "bond0"})
    problem = refusal(state, H2 % ("10.0.1.3", "eth1"), links=links)
    assert "use bond0 as the uplink" in problem
    assert "eth0" not in problem
