"""What `test_inventory.py` shares with other tests."""

from dataclasses import replace
from typing import Any

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.objects.kinds import Declared
from ovenbird.plan.admission.admit import admit
from ovenbird.plan.objects.change import Admission
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.reachability import uplinks_needed
from ovenbird.plan.workloads.host_workloads import Binding, Evidence, workloads_on
from ovenbird.plan.workloads.inventory import Workload, WorkloadInventory

G1 = Host(name="g1", address="10.0.0.1", roles=frozenset({Role.CENTRAL, Role.GATEWAY}), uplinks={"ext": "eth1"})
N1 = Host(name="n1", address="10.0.0.2", roles=frozenset({Role.COMPUTE}))
N2 = Host(name="n2", address="10.0.0.3", roles=frozenset({Role.COMPUTE}), uplinks={"ext": "eth1"})
CLUSTER = Cluster(name="blue", hosts=(G1, N1, N2), declared=True)
DECLARED = """
{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24, pool: [172.16.0.9-172.16.0.99]}}
{kind: Router, name: r1, spec: {external: {network: public}}}
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1}}
{kind: Network, name: vlan, spec: {cidr: 192.168.2.0/24, physnet: ext, vlan: 7}}
{kind: Port, name: web, spec: {network: blue, address: 192.168.1.5}}
{kind: Port, name: tagged, spec: {network: vlan}}
"""


def admitted(inventory: Inventory, lines: str) -> Admission:
    documents = parse_documents("\n---\n".join(lines.strip().splitlines()), "test")
    return admit(inventory, documents, physnets=CLUSTER.physnets, underlay_mtu=1500, revision=1)


def declared() -> Inventory:
    inventory = Inventory()
    for key, spec in objects_from_cluster(CLUSTER).items():
        inventory.put(Declared(kind=key.kind, name=key.name, spec=spec))
    for change in admitted(inventory, DECLARED).changes:
        assert change.new is not None
        inventory.put(change.new)
    return inventory


def on(host: Host, **seen: Any) -> tuple[Workload, ...]:
    return workloads_on(Evidence(host=host, **seen), declared(), uplinks_needed(declared()))


def running(**more: Any) -> WorkloadInventory:
    by_host = {"n1": on(N1, bindings={"web": Binding()}), "n2": on(N2, bindings={"tagged": Binding()})}
    return replace(WorkloadInventory(by_host=by_host), **more)
