"""Allocation of external addresses that other machines may use."""

import pytest

from ovenbird.model.addresses import format_address, parse_address
from ovenbird.model.errors import UserError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.plan.admission.address_conflicts import ProbeRequired, ProbeResults
from ovenbird.plan.admission.admit import AdmissionContext, admit
from ovenbird.plan.objects.change import Admission
from ovenbird.plan.objects.inventory import Inventory

BASE = (
    "{kind: ExternalNetwork, name: ext, spec: {physnet: ext, cidr: 172.18.0.0/29, gateway: 172.18.0.6}}",
    "{kind: Network, name: net, spec: {cidr: 10.0.0.0/24, router: r}}",
    "{kind: Port, name: vm, spec: {network: net}}",
)
ROUTER = "{kind: Router, name: r, spec: {external: {network: ext}}}"
WRITTEN = "{kind: Router, name: r, spec: {external: {network: ext, address: 172.18.0.1}}}"
FLOATING = "{kind: FloatingIP, name: f, spec: {network: ext, port: vm}}"
BALANCER = "{kind: LoadBalancer, name: b, spec: {network: ext, ports: [{port: 80, targets: [{port: vm}]}]}}"
ACTIVE_ACTIVE = "{kind: Router, name: r, spec: {external: {network: ext}, gateways: {mode: active-active}}}"


def admitted(probed: ProbeResults, *texts: str, base: Inventory | None = None) -> Admission:
    documents = parse_documents("\n---\n".join((*BASE, *texts)), "f.yaml")
    around, physnets = AdmissionContext(probed=probed), frozenset({"ext"})
    return admit(base or Inventory(), documents, physnets=physnets, underlay_mtu=1500, revision=1, around=around)


def taken(*numbers: int) -> ProbeResults:
    return ProbeResults(
        is_free={"ext": {parse_address(f"172.18.0.{each}"): each not in numbers for each in range(1, 6)}}
    )


def external(admission: Admission) -> set[str]:
    assigned = [change.new.assigned for change in admission.changes if change.new]
    return {address for each in assigned for address in (each.address, *each.others) if address.startswith("172.18.")}


@pytest.mark.parametrize("texts", [(ROUTER,), (ACTIVE_ACTIVE,), (WRITTEN, FLOATING), (WRITTEN, BALANCER)])
def test_selected_address_and_spares_are_probed_first(texts: tuple[str, ...]) -> None:
    with pytest.raises(ProbeRequired) as caught:
        admitted(ProbeResults(), *texts)
    (wanted,) = caught.value.wanted
    first = 2 if WRITTEN in texts else 1
    assert list(map(format_address, wanted.addresses)) == [f"172.18.0.{each}" for each in range(first, 6)]


def test_taken_addresses_are_skipped_with_a_warning() -> None:
    admission = admitted(taken(1, 3), ACTIVE_ACTIVE, FLOATING)
    assert external(admission) == {"172.18.0.2", "172.18.0.4", "172.18.0.5"}
    assert [each.name for each in admission.warnings] == ["ext"]


def test_explicit_or_existing_address_is_not_probed() -> None:
    assert external(admitted(taken(1), WRITTEN)) == external(admitted(ProbeResults(), WRITTEN)) == {"172.18.0.1"}
    base = Inventory(change.new for change in admitted(taken(), ROUTER).changes if change.new)
    assert admitted(ProbeResults(), ROUTER.replace("ext}", "ext, snat: false}"), base=base).effective


def test_pool_filled_by_other_machines_is_exhausted() -> None:
    with pytest.raises(UserError) as caught:
        admitted(taken(1, 2, 3, 4, 5), ROUTER)
    assert "5 of them by other machines" in caught.value.problems[0].message


@pytest.mark.parametrize(("why", "warnings"), [("no gateway", 1), ("", 0)])
def test_address_is_allocated_when_probing_is_impossible(why: str, warnings: int) -> None:
    admission = admitted(ProbeResults(given_up={"ext": why}), ROUTER)
    assert (external(admission), len(admission.warnings)) == ({"172.18.0.1"}, warnings)
