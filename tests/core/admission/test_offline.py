"""`validate` finds what `plan` would, and refuses nothing that a cluster could accept."""

import random

import pytest
from tests.cache import CHECKOUT
from tests.core.admission.admission_support import BASE, refused

from ovenbird.model.errors import UserError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.plan.admission.offline import validate
from ovenbird.plan.objects.inventory import Inventory

ROUTES = """
{kind: Router, name: r, spec: {routes: [{to: 10.5.0.0/16, via: 10.0.0.9}, {to: "fd05::/64", via: "fd00::9"}]}}
---
{kind: Network, name: n, spec: {cidr: 10.0.0.0/24, cidr6: "fd00::/64", router: r, mtu: 8000}}
"""
EXAMPLES = [text for path in sorted(CHECKOUT.glob("examples/*.yaml")) if "\nkind: " in (text := path.read_text())]


@pytest.mark.parametrize("text", [ROUTES, *EXAMPLES], ids=lambda text: text.split()[1])
def test_any_part_of_a_valid_manifest_is_valid(text: str) -> None:
    documents, chance = parse_documents(text), random.Random(1)
    for _ in range(100):
        validate(chance.sample(documents, chance.randint(1, len(documents))))


@pytest.mark.parametrize(
    "mistake",
    [
        "{kind: Port, name: x, spec: {network: blue, address: 192.168.1.11}}",
        "{kind: Port, name: x, spec: {network: blue, address: 10.0.0.1}}",
        "{kind: Network, name: x, spec: {cidr: 192.168.1.0/25, router: r1}}",
    ],
)
def test_problems_are_those_of_plan(mistake: str) -> None:
    text = f"{BASE}\n---\n{mistake}"
    with pytest.raises(UserError) as caught:
        validate(parse_documents(text, "f.yaml"))
    assert caught.value.problems == refused(Inventory(), text)


def test_reference_to_an_object_outside_the_files_is_a_warning() -> None:
    (warning,) = validate(parse_documents(f"{BASE}\n---\n{{kind: Port, name: x, spec: {{network: bleu}}}}"))
    assert (warning.message, "blue" in warning.hint) == ("Network/bleu is not in the files", True)
