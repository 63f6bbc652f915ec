"""Every state that a history of objects and hosts can reach can be restored from its backup."""

from contextlib import suppress
from dataclasses import replace

from hypothesis import example, given, settings
from hypothesis import strategies as st

from ovenbird.controller.store import proposals
from ovenbird.controller.store.rollback_and_restore import EarlierState, admitted
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Bgp, Cluster, Host, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.objects.kinds import Key
from ovenbird.plan.admission.admit import admit_delete
from ovenbird.plan.capabilities import BASELINE

GATEWAY = frozenset({Role.GATEWAY, Role.COMPUTE})
HOSTS = {
    host.name: host
    for host in (
        Host(name="c1", address="192.0.2.1", roles=frozenset({Role.CENTRAL})),
        Host(name="g1", address="192.0.2.2", roles=GATEWAY, uplinks={"ext": "eth1"}, zone="a"),
        Host(name="g2", address="192.0.2.3", roles=GATEWAY, uplinks={"ext": "eth1", "dmz": "eth2"}, zone="b"),
        Host(name="n1", address="192.0.2.4", roles=frozenset({Role.COMPUTE})),
    )
}
OTHER_HOSTS = (
    replace(HOSTS["g1"], zone="b"),
    replace(HOSTS["g2"], uplinks={"ext": "eth1"}),
    replace(HOSTS["g2"], uplinks={}, bgp=Bgp(asn=65000, physnets=("dmz",), neighbors=())),
    replace(HOSTS["g2"], roles=frozenset({Role.COMPUTE})),
    replace(HOSTS["n1"], roles=frozenset({Role.CENTRAL})),
    replace(HOSTS["n1"], address="172.16.0.2"),
)
SITE = """
ExternalNetwork public {physnet: ext, cidr: 172.16.0.0/28, gateway: 172.16.0.14}
Router r1 {external: {network: public}}
Network blue {cidr: 10.0.0.0/28, router: r1}
Port vm1 {network: blue}
Port vm2 {network: blue}
""".strip().splitlines()
EDITS = """
ExternalNetwork public {physnet: dmz, vlan: 7, cidr: 172.16.0.0/28, gateway: 172.16.0.14}
ExternalNetwork public {physnet: ext, cidr: 172.16.0.0/28, gateway: 172.16.0.1, pool: [172.16.0.9-172.16.0.9]}
ExternalNetwork second {physnet: dmz, cidr: 172.17.0.0/28}
Router r1 {external: {network: public}, gateways: {zones: [a]}}
Router r1 {external: {network: public}, gateways: {mode: active-active}}
Router r1 {external: {network: public}, routes: [{to: 10.9.0.0/16, via: 10.0.0.4}]}
Router r2 {external: {network: public}, gateways: {mode: shared, zones: [b]}}
Network blue {cidr: 10.0.0.0/28, router: r1, mtu: 1442}
Network blue {cidr: 10.0.0.0/29, router: r1, gateway: 10.0.0.6}
Network blue {cidr: 10.0.0.0/28, router: r1, dns: [10.9.9.9], domain: site.internal}
Network blue {cidr: 10.0.0.0/28, router: r1, security_groups: [web]}
Network red {cidr: 10.0.1.0/28, router: r1, physnet: dmz, vlan: 5}
SecurityGroup web {in: [{protocol: tcp, ports: [80], from_groups: [web]}]}
Port vm1 {network: blue, hosts: [n1]}
Port vm2 {network: blue, hosts: [g2, n1], address: 10.0.0.5}
Port vm2 {network: red}
Port vip {network: blue, holders: [vm1, vm2]}
FloatingIP f1 {network: public, port: vm1}
FloatingIP f2 {network: public, port: vm2, distributed: true}
LoadBalancer lb {network: public, health_check: {}, ports: [{port: 80, targets: [{port: vm1}, {port: vm2}]}]}
""".strip().splitlines()
STEPS = st.one_of(
    st.tuples(st.just("apply"), st.sampled_from(EDITS)),
    st.tuples(st.just("apply"), st.sampled_from(EDITS + SITE)),
    st.tuples(st.just("delete"), st.sampled_from(EDITS + SITE)),
    st.tuples(st.just("remove_host"), st.sampled_from(["g1", "g2", "n1"])),
    st.tuples(st.just("set_host"), st.sampled_from((*HOSTS.values(), *OTHER_HOSTS))),
    st.tuples(st.just("set_mtu"), st.sampled_from([1400, 1500])),
)


def documents_of(line: str):
    kind, name, spec = line.split(" ", 2)
    return parse_documents(f"{{kind: {kind}, name: {name}, spec: {spec}}}", "site.yaml")


class History:
    def __init__(self) -> None:
        self.state, self.hosts, self.underlay_mtu = DeclaredState(), dict(HOSTS), 1500
        for line in SITE:
            self.apply(line)

    @property
    def cluster(self) -> Cluster:
        return Cluster(name="site", hosts=tuple(self.hosts.values()), underlay_mtu=self.underlay_mtu)

    def apply(self, line: str) -> None:
        documents = documents_of(line)
        with suppress(OvenbirdError):
            self._commit(proposals.admitted(self.state, self.cluster, documents))

    def delete(self, line: str) -> None:
        with suppress(OvenbirdError):
            self._commit(admit_delete(self.state.inventory, [Key(*line.split()[:2])]))

    def remove_host(self, name: str) -> None:
        self.hosts.pop(name, None)

    def set_host(self, host: Host) -> None:
        self.hosts[host.name] = host

    def set_mtu(self, mtu: int) -> None:
        self.underlay_mtu = mtu

    def _commit(self, admission) -> None:
        for change in admission.changes:
            if change.new is None:
                self.state.inventory.remove(change.key)
            else:
                self.state.inventory.put(change.new)


def test_every_edit_is_accepted_by_some_state():
    """Otherwise the histories would be poorer than they look."""
    for line in EDITS:
        history = History()
        for needed in (*(other for other in EDITS if other.startswith(("SecurityGroup", "Network red"))), line):
            history.apply(needed)
        (document,) = documents_of(line)
        assert history.state.inventory.get(document.key).spec == document.spec, line


@settings(max_examples=300)
@given(st.lists(STEPS, min_size=4, max_size=14))
@example([("apply", "Port vm1 {network: blue, hosts: [n1]}"), ("remove_host", "n1")])
def test_backup_is_restored_with_all_addresses_after_the_objects_are_lost(steps):
    history = History()
    for name, argument in steps:
        getattr(history, name)(argument)
    backup = {declared.key: declared for declared in history.state.inventory}
    earlier = EarlierState(objects=backup, attachments=(), cause="", is_backup=True)
    changes = admitted(DeclaredState(), history.cluster, earlier, BASELINE).changes
    assert {change.key: (change.new.spec, change.new.assigned) for change in changes} == {
        key: (declared.spec, declared.assigned) for key, declared in backup.items()
    }
