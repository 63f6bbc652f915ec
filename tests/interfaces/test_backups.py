"""Backups of real databases: verification and restore."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

import pytest
from tests.interfaces.central import Central, describe
from tests.interfaces.command import ovenbird
from tests.waiting import eventually_sync

from ovenbird.central.backups import Backups
from ovenbird.client.client import Client
from ovenbird.model.errors import Refused

NETWORKS = """
kind: Network
name: blue
spec: {cidr: 10.1.0.0/24}
---
kind: Port
name: web
spec: {network: blue}
---
kind: Port
name: db
spec: {network: blue}
"""


@pytest.fixture(scope="module")
def tier(tmp_path_factory):
    with Central(tmp_path_factory.mktemp("tier"), describe(1)) as running:
        running.start_api()
        eventually_sync(lambda: Client([running.socket()]).get("/v1/status")["databases"], within_s=20)
        yield running


def declared(tier: Central) -> dict[str, dict]:
    """Return the declared objects with their addresses, by name."""
    objects = Client([tier.socket()]).get("/v1/objects")["objects"]
    return {one["name"]: {"spec": one["spec"], "assigned": one["assigned"]} for one in objects}


def test_restore_brings_back_deleted_and_changed_objects_with_their_addresses(tier: Central, tmp_path: Path) -> None:
    def run(*words: str, given: str = ""):
        done = ovenbird(*words, server=tier.socket(), given=given)
        assert done.status == 0, done.err
        return done

    run("apply", "-f", "-", given=NETWORKS)
    run("port", "attach", "web", "--node", "n1")
    before = declared(tier)
    file, about = asyncio.run(Backups("test", "c1", tier.layout("c1")).make(tmp_path / "b.tar.gz"))
    assert about.rows["ovenbird"] == 3
    assert "3 declared objects" in run("backup", "verify", str(file)).out

    run("port", "detach", "web")
    run("delete", "port/web", "port/db")
    run("apply", "-f", "-", given="{kind: Port, name: new, spec: {network: blue}}")  # gets one of the freed addresses
    taken = declared(tier)["new"]["assigned"]["address"]
    lost = [name for name, one in before.items() if one["assigned"].get("address") == taken]
    refused = ovenbird("backup", "restore", str(file), server=tier.socket())
    assert (refused.status, lost != []) == (2, True), refused
    assert taken in refused.err
    run("delete", "port/new")
    run("apply", "-f", "-", given="{kind: Port, name: new, spec: {network: blue, address: 10.1.0.99}}")

    assert "create" in run("backup", "restore", str(file), "--dry-run").out
    assert set(declared(tier)) == {"blue", "new"}
    run("backup", "restore", str(file))
    assert declared(tier) == {**before, "new": declared(tier)["new"]}
    attached = Client([tier.socket()]).get("/v1/attachments")["attachments"]
    assert [(one["port"], one["node"]) for one in attached] == [("web", "n1")]


def test_a_dry_run_warns_of_attachments_that_cannot_be_restored(tier: Central) -> None:
    port = {"kind": "Port", "name": "orphan", "spec": '{"network": "lost"}', "assigned": "{}", "revision": 1}
    network = {**port, "kind": "Network", "name": "lost", "spec": '{"cidr": "10.7.0.0/24"}'}
    attachment = {"port": "orphan", "node": "n9", "spec": '{"type": "namespace"}', "status": ""}
    body = {"rows": {"Object": [network, port], "Attachment": [attachment]}}
    api = Client([tier.socket()])
    for dry_run in (True, False):
        (warning,) = api.post("/v1/restore", {**body, "dry_run": dry_run})["warnings"]
        assert (warning["name"], "n9 is not a host" in warning["message"]) == ("orphan", True)
        assert ("orphan" in declared(tier)) is not dry_run
    assert ovenbird("delete", "port/orphan", "network/lost", server=tier.socket()).status == 0


def test_backup_of_another_cluster_needs_confirmation(tier: Central, tmp_path: Path) -> None:
    file, _ = asyncio.run(Backups("other", "c1", tier.layout("c1")).make(tmp_path / "b.tar.gz"))
    words = ("backup", "restore", str(file))
    before = declared(tier)
    refused = ovenbird(*words, server=tier.socket())
    assert refused.status == 3, refused
    assert "the backup is from cluster other" in refused.err
    assert declared(tier) == before != {}
    for option in ("--dry-run", "--from-other-cluster"):
        assert ovenbird(*words, option, server=tier.socket()).status == 0


def test_damaged_backup_is_refused(tier: Central, tmp_path: Path) -> None:
    file, _ = asyncio.run(Backups("test", "c1", tier.layout("c1")).make(tmp_path / "b.tar.gz"))
    whole = file.read_bytes()
    for name, content in {"short": whole[: len(whole) // 2], "other": b"hello", "empty": b""}.items():
        (tmp_path / name).write_bytes(content)
        for verb in ("verify", "restore"):
            done = ovenbird("backup", verb, str(tmp_path / name), server=tier.socket())
            assert (done.status, "not a valid backup" in done.err) == (2, True), done
    missing = ovenbird("backup", "verify", str(tmp_path / "none"))
    assert "does not exist" in missing.err


def test_full_disk_leaves_no_partial_backup(tier: Central, tmp_path: Path) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", str(tmp_path)], check=True)
    try:
        with pytest.raises(Refused, match="MB free"):
            asyncio.run(Backups("test", "c1", tier.layout("c1")).make(tmp_path / "b.tar.gz"))
        assert list(tmp_path.iterdir()) == []
    finally:
        subprocess.run(["umount", str(tmp_path)], check=True)
