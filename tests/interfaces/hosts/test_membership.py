"""What an installation learns from a real central host about its membership."""

import asyncio
import shutil
import signal
import time
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from tests.core.pki.external_ca_support import RSA_KEY, pem
from tests.core.pki.external_ca_support import site as external
from tests.interfaces.access.hosts_support import certify_without_join_id, renewed
from tests.interfaces.joining import JoinableCluster, NewHost, joinable
from tests.waiting import eventually_sync

from ovenbird.agent.cluster_config import ConfigWatcher
from ovenbird.controller.reconcile import membership
from ovenbird.model.cluster import Database, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.model.records.identity import as_uuid
from ovenbird.model.records.membership import Answer, Removal, Standing
from ovenbird.ovsdb import Client
from ovenbird.pki.ca import CertificateAuthority
from ovenbird.pki.certificate_renewal import create_first_keys, fetch_membership, renew_with_token
from ovenbird.pki.join_client import JoinClient
from ovenbird.pki.key_files import CA_KEY
from ovenbird.pki.membership import ask_membership, installation_of, is_signed, sign_removal
from ovenbird.process.system.cluster_uuid import read_cluster_uuid


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinableCluster]:
    with joinable(tmp_path_factory.mktemp("site")) as running:
        yield running


def ask(host: NewHost) -> Answer:
    return asyncio.run(ask_membership([host.site.address], host.layout.keys, read_cluster_uuid(host.layout)))


def joined(site: JoinableCluster, name: str = "") -> NewHost:
    host = site.new_host(name)
    host.join(site.token(host.name), "compute")
    return host


def copy_of(host: NewHost, directory: Path) -> NewHost:
    shutil.copytree(host.layout.root, directory / "copy", symlinks=True)
    return NewHost(host.site, host.name, host.address, Layout(directory / "copy"))


def test_every_installation_has_a_uuid(site: JoinableCluster) -> None:
    host = joined(site)
    eventually_sync(lambda: {"c1", "g1", "n1"} <= site.api.get("/v1/status")["installations"].keys(), within_s=30)
    status = site.api.get("/v1/status")
    own = installation_of((host.layout.keys / "host.pem").read_text())
    assert status["installations"][host.name] == as_uuid(own.id) != ""
    assert len(set(status["installations"].values()) - {""}) == len(status["installations"])
    assert read_cluster_uuid(host.layout) == status["cluster_uuid"] != ""
    older = site.new_host("n1")
    certify_without_join_id(older, age=timedelta(days=100))
    assert ask(older).standing is Standing.MEMBER, "an assigned UUID does not replace the running installation"


def test_removed_installation_stays_removed_when_its_name_is_reused(
    site: JoinableCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = joined(site)
    assert ask(old).standing is Standing.MEMBER
    site.remove(old.name)
    assert ask(old).standing is Standing.REMOVED
    new = joined(site, old.name)
    monkeypatch.setattr(membership, "REMOVAL_GRACE_S", 0)
    assert (ask(old).standing, ask(new).standing) == (Standing.REMOVED, Standing.MEMBER)

    def returns() -> list[str]:
        return [each["subject"] for each in site.api.get("/v1/events")["events"] if each["kind"] == "host.returned"]

    assert eventually_sync(returns, within_s=20) == [old.name]


async def test_database_that_merely_lacks_a_host_does_not_remove_it(site: JoinableCluster) -> None:
    """Hosts that were excluded by a recovery can return with a database from before another host joined."""
    late = site.new_host()
    certify_without_join_id(late, age=timedelta(0))
    own = Host(name=late.name, address=late.address, roles=frozenset({Role.COMPUTE}))
    cluster = replace(site.tier.cluster, hosts=(*site.tier.cluster.hosts, own))
    assert (await ask_membership([site.address], late.layout.keys, "")).standing is Standing.UNDECLARED
    assert await asyncio.to_thread(fetch_membership, cluster, late.name, late.layout.keys) == (False, None)
    async with Client(Database.OVENBIRD.value, cluster.remotes(Database.OVENBIRD)) as client:
        watcher = ConfigWatcher(cluster, late.name, client, late.layout)
        await client.wait_connected(timeout_s=10)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(watcher.run(), 2)
        await asyncio.to_thread(late.join, site.token(late.name), "compute")
        await asyncio.to_thread(site.remove, late.name)
        await asyncio.wait_for(watcher.run(), 30)
    assert (watcher.has_host, watcher.is_name_free) == (False, True)


def test_configuration_comes_only_from_a_central_host_whose_database_responds(
    site: JoinableCluster, tmp_path: Path
) -> None:
    """One that returns from a partition would make the others forget the central hosts that were added meanwhile."""
    host = site.new_host("n1")
    certify_without_join_id(host, age=timedelta(days=100))
    with joinable(tmp_path, site.authority) as outdated:
        first, second = outdated.tier.cluster.hosts[0], replace(site.tier.cluster.hosts[0], name="c2")
        cluster = replace(site.tier.cluster, hosts=(first, second))

        def source() -> str | None:
            _, found = fetch_membership(cluster, host.name, host.layout.keys)
            return found and found.host("c1").address

        eventually_sync(lambda: source() == outdated.address, within_s=20)
        server = outdated.tier.servers["c1", Database.OVENBIRD]
        server.send_signal(signal.SIGSTOP)
        try:
            assert source() == site.address
        finally:
            server.send_signal(signal.SIGCONT)


def test_removed_central_host_cannot_renew_itself_into_its_successor(site: JoinableCluster) -> None:
    old = site.new_host()
    cluster = old.join(site.token(old.name), "compute")
    certify_without_join_id(old, age=timedelta(days=30))
    NewHost(site, old.name, old.address, site.new_host().layout).join(site.token(old.name), "compute")
    time_s = int(time.time())
    eventually_sync(lambda: time.time() >= time_s + 1, within_s=5)
    (old.layout.keys / CA_KEY).write_text(site.authority.key)
    assert renewed(old, cluster)
    assert ask(old).standing is Standing.REMOVED


def test_host_that_replaces_its_certificate_is_not_told_to_leave(site: JoinableCluster, tmp_path: Path) -> None:
    host = joined(site)
    before = copy_of(host, tmp_path)
    renew_with_token(JoinClient(site.token(host.name)), host.layout)
    assert (ask(before).standing, ask(host).standing) == (Standing.UNKNOWN, Standing.MEMBER)
    host.report()
    eventually_sync(lambda: ask(before).standing is Standing.REMOVED, within_s=20, every_s=0.5)


def test_removal_is_believed_after_a_ca_rotation_but_a_rotation_alone_is_not_one(tmp_path: Path) -> None:
    with joinable(tmp_path) as site:
        removed, reverted = joined(site), joined(site)
        site.remove(removed.name)
        eventually_sync(lambda: (found := ask(removed).removal) and found.signatures, within_s=30, every_s=0.5)
        keys = site.tier.layout("c1").keys
        create_first_keys("blue", site.tier.cluster.hosts[0], keys, CertificateAuthority.new("blue", "next"))
        assert (ask(removed).standing, ask(removed).members) == (Standing.REMOVED, ())
        assert ask(reverted).standing is Standing.OTHER_CA
    assert ask(removed).standing is Standing.UNKNOWN, "nobody responds"


@pytest.mark.parametrize("is_rsa", [False, True])
def test_signature_binds_the_ca_and_the_installation(is_rsa: bool) -> None:
    own = CertificateAuthority(external().intermediate, pem(RSA_KEY)) if is_rsa else CertificateAuthority.new("blue")
    removal = Removal(host="h2", id="a1", removed_s=9, last_begins_s=1)
    removal = replace(removal, signatures=("not base64", sign_removal(removal, own)))
    assert is_signed(removal, own.certificate)
    assert not is_signed(removal, CertificateAuthority.new("blue").certificate)
    assert not any(is_signed(replace(removal, **edit), own.certificate) for edit in ({"host": "h1"}, {"id": "b2"}))
