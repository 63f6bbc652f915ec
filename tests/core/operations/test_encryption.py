"""The order of the steps that migrate a cluster from plain TCP to TLS."""

from __future__ import annotations

from dataclasses import replace

from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.plan.operations.encryption import (
    AwaitCertificates,
    Done,
    Encrypt,
    Restart,
    Settle,
    Step,
    is_same_config,
    next_step,
)

CENTRALS = ("c1", "c2", "c3")
HOSTS = tuple(
    Host(name=name, address=f"10.0.0.{number}", roles=frozenset({Role.CENTRAL if name[0] == "c" else Role.COMPUTE}))
    for number, name in enumerate((*CENTRALS, "n1"), 1)
)
PLAIN = Cluster(name="blue", hosts=HOSTS)
BEGUN = replace(PLAIN, tls="/etc/ovenbird/tls", unencrypted=CENTRALS, declared=True)
ALL = frozenset(host.name for host in HOSTS)


def test_hosts_are_restarted_then_encrypted_one_at_a_time() -> None:
    cluster, restarted, taken = BEGUN, frozenset[str](), list[Step]()
    while not taken or not isinstance(taken[-1], Done):
        taken.append(next_step(cluster, ALL, restarted, ""))
        match taken[-1]:
            case Restart(host):
                restarted |= {host}
            case Encrypt(host):
                cluster = replace(cluster, unencrypted=tuple(name for name in cluster.unencrypted if name != host))
    assert taken == [*map(Restart, CENTRALS), *map(Encrypt, CENTRALS), Done()]


def test_migration_waits_for_all_certificates_and_members() -> None:
    assert next_step(BEGUN, ALL - {"n1"}, frozenset(), "nb of c2") == AwaitCertificates(("n1",))
    assert next_step(BEGUN, ALL, frozenset(), "nb of c2") == Settle("nb of c2")
    last = replace(BEGUN, unencrypted=())
    assert next_step(last, ALL, frozenset(), "sb of c3") == Settle("sb of c3")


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
