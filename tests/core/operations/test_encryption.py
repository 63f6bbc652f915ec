"""The order of the steps that migrate a cluster from plain TCP to TLS."""

from dataclasses import replace

from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.plan.operations.encryption import (
    AwaitCertificates,
    Encrypt,
    Restart,
    is_same_config,
    next_step,
)
from ovenbird.plan.operations.progress import Finished, Waiting

CENTRALS = ("c1", "c2", "c3")
HOSTS = tuple(
    Host(name=name, address=f"10.0.0.{number}", roles=frozenset({Role.CENTRAL if name[0] == "c" else Role.COMPUTE}))
    for number, name in enumerate((*CENTRALS, "n1"), 1)
)
PLAIN = Cluster(name="blue", hosts=HOSTS)
BEGUN = replace(PLAIN, tls="/etc/ovenbird/tls", unencrypted=CENTRALS, declared=True)
ALL = frozenset(host.name for host in HOSTS)


def steps(cluster: Cluster) -> list[object]:
    restarted, taken = set[str](), list[object]()
    while not isinstance(step := next_step(cluster, ALL, restarted, ""), Finished):
        taken.append(step)
        assert len(taken) < 9
        match step:
            case Restart(host):
                restarted.add(host)
            case Encrypt(host):
                cluster = replace(cluster, unencrypted=tuple(name for name in cluster.unencrypted if name != host))
    return taken


def test_hosts_are_restarted_then_encrypted_one_at_a_time() -> None:
    assert steps(BEGUN) == [*map(Restart, CENTRALS), *map(Encrypt, CENTRALS)]


def test_host_that_was_removed_halfway_is_taken_off_the_list() -> None:
    left = ("c2", "c3")
    assert steps(replace(BEGUN, hosts=HOSTS[1:])) == [*map(Restart, left), *map(Encrypt, left), Encrypt("c1")]


def test_migration_waits_for_all_certificates_and_members() -> None:
    assert next_step(BEGUN, ALL - {"n1"}, frozenset(), "nb of c2") == AwaitCertificates(("n1",))
    assert isinstance(next_step(BEGUN, ALL, frozenset(), "nb of c2"), Waiting)
    assert isinstance(next_step(replace(BEGUN, unencrypted=()), ALL, frozenset(), "sb of c3"), Waiting)


def test_single_member_needs_no_restart() -> None:
    alone = replace(BEGUN, hosts=HOSTS[:1], unencrypted=("c1",))
    assert next_step(alone, ALL, frozenset(), "") == Encrypt("c1")


def test_clients_try_both_tcp_and_tls_for_a_member_not_yet_migrated() -> None:
    half = replace(BEGUN, unencrypted=("c2", "c3"))
    assert half.remotes(Database.SB) == (
        "ssl:10.0.0.1:6642",
        "tcp:10.0.0.2:6642",
        "tcp:10.0.0.3:6642",
        "ssl:10.0.0.2:6642",
        "ssl:10.0.0.3:6642",
    )
    assert half.raft_remote(HOSTS[1], Database.NB) == "tcp:10.0.0.2:6643"
    assert all(one.startswith("tcp:") for one in PLAIN.remotes(Database.SB))
    assert all(one.startswith("ssl:") for one in replace(BEGUN, unencrypted=()).remotes(Database.SB))


def test_cluster_file_with_other_hosts_does_not_match() -> None:
    assert is_same_config(replace(BEGUN, hosts=HOSTS[::-1]), PLAIN)
    assert not is_same_config(replace(BEGUN, hosts=HOSTS[:3]), PLAIN)
    assert is_same_config(replace(BEGUN, hosts=HOSTS[:3]), PLAIN, removed=("n1",))
