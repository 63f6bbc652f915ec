"""Link-local networks: new ones are rejected and existing ones are kept."""

import pytest

from ovenbird.model.errors import UserError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.objects.kinds import Assigned, Declared, Network
from ovenbird.plan.admission.admit import admit
from ovenbird.plan.objects.inventory import Inventory

NO_PHYSNETS: frozenset[str] = frozenset()


@pytest.mark.parametrize("cidr", ["169.254.0.0/16", "169.254.7.0/24", "169.252.0.0/14"])
def test_link_local_network_is_rejected_unless_it_exists(cidr: str) -> None:
    (document,) = parse_documents(f"kind: Network\nname: n\nspec:\n  cidr: {cidr}\n  mtu: 1400\n", "f.yaml")
    with pytest.raises(UserError) as caught:
        admit(Inventory(), [document], physnets=NO_PHYSNETS, underlay_mtu=1500, revision=1)
    (problem,) = caught.value.problems
    assert (problem.line, "link-local range 169.254.0.0/16" in problem.message) == (4, True)
    old = Declared(kind="Network", name="n", spec=Network(cidr=cidr), assigned=Assigned(), revision=1)
    there = Inventory([old])
    assert admit(there, [document], physnets=NO_PHYSNETS, underlay_mtu=1500, revision=2).effective
