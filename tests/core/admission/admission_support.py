"""What `test_admission.py` shares with other tests."""

import pytest

from ovenbird.model.errors import Problem, UserError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.objects.kinds import Declared, Key
from ovenbird.plan.admission.admit import AdmissionContext, admit
from ovenbird.plan.capabilities import BASELINE, Capabilities
from ovenbird.plan.objects.change import Admission
from ovenbird.plan.objects.inventory import Inventory

BASE = """\
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.109]}
---
kind: Router
name: r1
spec: {external: {network: public}}
---
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24, router: r1}
---
kind: Port
name: vm1
spec: {network: blue, address: 192.168.1.11, mac: 0a:00:00:00:00:11}
---
kind: FloatingIP
name: f1
spec: {network: public, port: vm1, address: 172.16.0.101}
"""


def ask(base: Inventory, text: str, revision: int = 7, here: Capabilities = BASELINE) -> Admission:
    documents = parse_documents(text, "f.yaml")
    physnets = frozenset({"ext", "dmz"})
    return admit(
        base,
        documents,
        physnets=physnets,
        underlay_mtu=1500,
        revision=revision,
        around=AdmissionContext(capabilities=here),
    )


def applied(*texts: str, here: Capabilities = BASELINE) -> Inventory:
    inventory = Inventory()
    for revision, text in enumerate(texts, start=1):
        for change in ask(inventory, text, revision, here=here).changes:
            assert change.new
            inventory.put(change.new)
    return inventory


def refused(base: Inventory, text: str) -> tuple[Problem, ...]:
    before = list(base)
    with pytest.raises(UserError) as caught:
        ask(base, text)
    assert list(base) == before
    assert caught.value.code == "bad_input"
    return caught.value.problems


def the(base: Inventory, kind: str, name: str) -> Declared:
    declared = base.get(Key(kind, name))
    assert declared
    return declared


def document(kind: str, name: str, *fields: str) -> str:
    return "\n".join([f"kind: {kind}", f"name: {name}", "spec:", *(f"  {field}" for field in fields)]) + "\n"
