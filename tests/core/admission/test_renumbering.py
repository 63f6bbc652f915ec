"""An address that Ovenbird has allocated never blocks the edit of its network."""

import pytest
from tests.core.admission.admission_support import applied, ask, refused

SITE = """
{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24, pool: [172.16.0.126-172.16.0.127]}}
---
{kind: ExternalNetwork, name: dmz, spec: {physnet: dmz, cidr: 10.66.0.0/24}}
---
{kind: Router, name: r1, spec: {external: {network: public}, further: [{network: dmz}]}}
---
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1}}
---
{kind: Port, name: vm1, spec: {network: blue}}
---
{kind: FloatingIP, name: f1, spec: {network: public, port: vm1}}
"""


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("172.16.0", "172.17.0", {"r1": ("172.16.0.126", "172.17.0.126"), "f1": ("172.16.0.127", "172.17.0.127")}),
        ("10.66.0", "10.77.0", {"r1": (["10.66.0.1"], ["10.77.0.1"])}),
        ("192.168.1", "192.168.2", {"vm1": ("192.168.1.2", "192.168.2.2")}),
        ("router: r1", "router: r1, gateway: 192.168.1.2", {"vm1": ("192.168.1.2", "192.168.1.1")}),
        ("10.66.0.0/24", "10.66.0.0/24, gateway: 10.66.0.1", {"r1": (["10.66.0.1"], ["10.66.0.2"])}),
        ("/24, pool: [172.16.0.126-172.16.0.127]", "/25", {"f1": ("172.16.0.127", "172.16.0.1")}),
        ("172.16.0.0/24, pool: [172.16.0.126-172.16.0.127]", "172.16.0.0/16", {}),
    ],
    ids=["external", "further", "internal", "gateway", "upstream router", "broadcast", "larger subnet"],
)
@pytest.mark.parametrize("is_whole_manifest", [True, False])
def test_only_addresses_that_no_longer_fit_change(before, after, expected, is_whole_manifest):
    edited = SITE.replace(before, after)
    if not is_whole_manifest:
        (edited,) = set(edited.split("---")) - set(SITE.split("---"))
    admission = ask(applied(SITE), edited)
    others = [change for change in admission.effective if "Network" not in change.key.kind]
    assert {change.key.name: next(iter(change.fields.values())) for change in others} == expected
    assert all(len(change.fields) == 1 for change in others)
    warnings = " ".join(warning.message for warning in admission.warnings if "no longer fit" in warning.message)
    assert {name for name in ("r1", "f1", "vm1") if f"/{name}" in warnings} == expected.keys()


def test_subnet_that_is_too_small_for_its_objects_is_refused():
    (problem,) = refused(applied(SITE), SITE.replace("0.126-172.16.0.127", "0.1-172.16.0.1").replace("172.16", "10.1"))
    assert "no free address" in problem.message
