"""Backups of real databases: verification and restore."""

import asyncio
import errno
import json
import os
import stat
import subprocess
import time
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import pytest
from tests.interfaces.central import SCHEMAS, Central, central, describe
from tests.interfaces.command import ovenbird
from tests.waiting import eventually, eventually_sync

from ovenbird.api.objects.rollback_and_restore import check_encryption
from ovenbird.central.backups import backups
from ovenbird.central.backups.backups import Backups, verify
from ovenbird.central.backups.directory import SUFFIX
from ovenbird.central.backups.export import backup_report, export_findings, export_pending, read_exports
from ovenbird.central.backups.transfer import export
from ovenbird.cli.databases.backup import make_first_backup
from ovenbird.client.client import Client
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Cluster, Database, IpsecStage
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.objects.cluster import ClusterSettings
from ovenbird.model.objects.kinds import Declared
from ovenbird.model.records.marks import CLIENT_MARK, UUID_MARK
from ovenbird.plan.backups.retention import is_backup_due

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


@pytest.fixture
def networks(tier: Central) -> None:
    """A cluster without networks accepts any backup."""
    Client([tier.socket()]).post("/v1/apply", {"documents": [{"text": NETWORKS}]})


def declared(tier: Central) -> dict[str, dict]:
    """Return the declared objects with their addresses, by name."""
    objects = Client([tier.socket()]).get("/v1/objects")["objects"]
    return {one["name"]: {"spec": one["spec"], "assigned": one["assigned"]} for one in objects}


@pytest.mark.parametrize("number", [errno.EINVAL, errno.EIO])
def test_backup_and_export_need_no_fsync_of_a_directory_but_report_its_io_error(
    tier: Central, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    """Some network file systems refuse it with EINVAL."""
    fsync, layout = os.fsync, tier.layout("c1")

    def fsync_of_files(descriptor: int) -> None:
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(number, os.strerror(number))
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", fsync_of_files)
    with nullcontext() if number == errno.EINVAL else pytest.raises(OSError, match="Input/output"):
        assert all(file.exists() for file in asyncio.run(export(layout, tmp_path / "ovn")).values())
        file, about = asyncio.run(Backups("test", "c1", layout).make(tmp_path / "new/b.tar.gz"))
        assert asyncio.run(verify(file)) == about


def test_backup_has_all_of_sb_but_its_logical_flows(tier: Central, tmp_path: Path) -> None:
    def rows(*source: str, table: str) -> list[dict]:
        select = json.dumps(["OVN_Southbound", {"op": "select", "table": table, "where": []}])
        found = json.loads(subprocess.run([*source, select], check=True, capture_output=True).stdout)[0]["rows"]
        return sorted(({**row, "_version": None} for row in found), key=lambda row: row["_uuid"])

    layout = tier.layout("c1")
    remote = f"unix:{layout.database_run(Database.SB)}.sock"
    words = "--id=@d create Datapath_Binding tunnel_key=999 external_ids:name=grün"
    words += " -- create Logical_Flow logical_datapath=@d pipeline=ingress match=1 actions=next"
    words += " -- create Port_Binding datapath=@d tunnel_key=1 logical_port=p mac=a,b options:k=v"
    subprocess.run(["ovn-sbctl", f"--db={remote}", *words.split()], check=True, capture_output=True)
    file, _ = asyncio.run(Backups("test", "c1", layout).make(tmp_path / "b.tar.gz"))
    copy = ("ovsdb-tool", "query", str(asyncio.run(backups.unpack(file, tmp_path)).path(Database.SB)))
    for table in ("Datapath_Binding", "Port_Binding"):
        assert rows(*copy, table=table) == rows("ovsdb-client", "query", remote, table=table) != []
    assert rows(*copy, table="Logical_Flow") == []
    removal = "--all destroy Logical_Flow -- --all destroy Port_Binding -- --all destroy Datapath_Binding"
    subprocess.run(["ovn-sbctl", f"--db={remote}", *removal.split()], check=True)


def test_backup_whose_archive_differs_from_the_databases_is_not_kept(
    tier: Central, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def pack_truncated(directory: Path, archive: Path, pack=backups._pack) -> None:
        content = (directory / "nb.db").read_bytes()
        (directory / "nb.db").write_bytes(content[:-10])
        pack(directory, archive)
        (directory / "nb.db").write_bytes(content)

    monkeypatch.setattr(backups, "_pack", pack_truncated)
    with pytest.raises(UserError, match="not a valid backup"):
        asyncio.run(Backups("test", "c1", tier.layout("c1")).make(tmp_path / "new/b.tar.gz"))
    assert list((tmp_path / "new").iterdir()) == []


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


@pytest.mark.long
@pytest.mark.usefixtures("networks")
def test_backup_of_another_cluster_with_the_same_name_needs_confirmation(tier: Central, tmp_path: Path) -> None:
    file, about = asyncio.run(Backups("test", "c1", tier.layout("c1")).make(tmp_path / "b.tar.gz"))
    assert about.cluster_uuid == Client([tier.socket()]).get("/v1/status")["cluster_uuid"] != ""
    words = ("backup", "restore", str(file), "-o", "json")
    with central(tmp_path / "other") as other:
        api = Client([other.socket()])
        api.post("/v1/apply", {"documents": [{"text": "{kind: Network, name: own, spec: {cidr: 10.9.0.0/24}}"}]})
        for options in ((), ("--dry-run",)):
            refused = ovenbird(*words, *options, server=other.socket())
            assert (refused.status, refused.json["error"]["code"]) == (3, "other_cluster"), refused
        assert set(declared(other)) == {"own"}
        confirmed = ovenbird(*words, "--from-other-cluster", server=other.socket())
        assert set(declared(other)) == {"own", *declared(tier)}

        # A cluster without networks may be the successor, and needs the backup again when surviving hosts have joined.
        api.post("/v1/rollback", {"revision": confirmed.json["rollback_to"] - 1, "force": True})
        for _ in range(2):
            assert ovenbird(*words, server=other.socket()).status == 0
        assert declared(other) == declared(tier)


@pytest.mark.long
@pytest.mark.usefixtures("networks")
def test_backup_without_a_uuid_is_checked_by_name(tier: Central, tmp_path: Path) -> None:
    file, _ = asyncio.run(Backups("test", "c1", tier.layout("c1")).make(tmp_path / "b.tar.gz"))
    subprocess.run(["tar", "-xf", file, "-C", tmp_path], check=True)
    about = json.loads((tmp_path / "about.json").read_text())
    assert set(about) == {"cluster", "host", "made_s", "revision", "rows", "format"}, "older versions reject more"
    forget = {"op": "mutate", "table": "Cluster", "where": [], "mutations": [["marks", "delete", ["set", [UUID_MARK]]]]}
    subprocess.run(["ovsdb-tool", "transact", tmp_path / "ovenbird.db", json.dumps(["Ovenbird", forget])], check=True)
    for name, status in (("test", 0), ("other", 3)):
        (tmp_path / "about.json").write_text(json.dumps({**about, "cluster": name}))
        subprocess.run(["tar", "-czf", file, "about.json", "nb.db", "sb.db", "ovenbird.db"], cwd=tmp_path, check=True)
        assert asyncio.run(verify(file)).cluster_uuid == ""
        done = ovenbird("backup", "restore", str(file), server=tier.socket())
        assert (done.status, "no cluster UUID" in done.err) == (status, status == 0), done


@pytest.mark.parametrize("schema", ["current", "1.8.0"])
def test_restore_names_the_clients_that_it_does_not_restore(tier: Central, tmp_path: Path, schema: str) -> None:
    file, _ = asyncio.run(Backups("test", "c1", tier.layout("c1")).make(tmp_path / "b.tar.gz"))
    subprocess.run(["tar", "-xf", file, "-C", tmp_path], check=True)
    database = tmp_path / "ovenbird.db"
    known = {"certificate": {"ca": "a", "begins_s": 1, "ends_s": 2}, "servers": {"addresses": []}}
    key, value = f"{CLIENT_MARK}cms", json.dumps({"name": "cms", "sources": ["192.0.2.1"], "databases": ["nb"]} | known)
    add = {"op": "insert", "table": "Record", "row": {"key": key, "value": value}}
    if schema != "current":
        older = json.loads(SCHEMAS[Database.OVENBIRD].read_text()) | {"version": schema}
        del older["tables"]["Record"], older["tables"]["Request"]
        (tmp_path / "older").write_text(json.dumps(older))
        subprocess.run(["ovsdb-tool", "convert", database, tmp_path / "older"], check=True)
        mutations = [["marks", "insert", ["map", [[key, value]]]]]
        add = {"op": "mutate", "table": "Cluster", "where": [], "mutations": mutations}
    subprocess.run(["ovsdb-tool", "transact", database, json.dumps(["Ovenbird", add])], check=True)
    subprocess.run(["tar", "-czf", file, "about.json", "nb.db", "sb.db", "ovenbird.db"], cwd=tmp_path, check=True)
    done = ovenbird("backup", "restore", str(file), "--dry-run", server=tier.socket())
    assert done.status == 0, done
    assert "ovenbird client add cms --from 192.0.2.1 --access nb" in " ".join(done.err.split())


def test_a_new_cluster_gets_one_backup(tier: Central) -> None:
    for _ in range(2):
        make_first_backup(tier.cluster, "c1", tier.layout("c1"))
    (file,) = Backups("test", "c1", tier.layout("c1")).times().values()
    assert asyncio.run(verify(file)).cluster == "test"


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


async def test_hourly_backup_logs_an_error_only_if_it_fails_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    for name in ("FIRST_S", "CHECK_INTERVAL_S"):
        monkeypatch.setattr(backups, name, 0.01)
    with Central(tmp_path, describe(1)) as tier:
        tier.kill("c1", Database.SB)
        own = Backups("test", "c1", tier.layout("c1"))
        running = asyncio.create_task(own.run())
        try:
            await eventually(lambda: "ERROR" in caplog.text, within_s=20)
            tier.start("c1", Database.SB)
            await eventually(own.times, within_s=20)
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
    assert [each.levelname for each in caplog.records if each.msg == backups.BACKUP_FAILED] == ["WARNING", "ERROR"]


def test_full_disk_leaves_no_partial_backup(tier: Central, tmp_path: Path) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", str(tmp_path)], check=True)
    try:
        with pytest.raises(Refused, match="MB free"):
            asyncio.run(Backups("test", "c1", tier.layout("c1")).make(tmp_path / "b.tar.gz"))
        assert list(tmp_path.iterdir()) == []
    finally:
        subprocess.run(["umount", str(tmp_path)], check=True)


@pytest.fixture
def exporting(tier: Central, tmp_path: Path):
    """A host with two backups, and a function that runs a backup command on it."""
    layout = Layout(tmp_path)
    for day in (1, 2):
        file = layout.backups / f"a b_c1_2026-01-0{day}T000000Z{SUFFIX}"
        asyncio.run(Backups("test", "c1", tier.layout("c1")).make(file))
    layout.backup_command.parent.mkdir(parents=True)
    (tmp_path / "remote").mkdir()

    def run(script: str, mode: int = 0o755, owner: int = 0, timeout_s: float = 30) -> str:
        layout.backup_command.write_text(script)
        layout.backup_command.chmod(mode)
        os.chown(layout.backup_command, owner, 0)
        asyncio.run(export_pending(Backups("test", "c1", layout), layout, timeout_s))
        return read_exports(layout).error

    return layout, run


def test_command_gets_the_newest_intact_backup_once_also_after_failures(exporting, tmp_path: Path) -> None:
    layout, run = exporting
    copy, remote = f'#!/bin/sh\ncp --backup "$1" {tmp_path}/remote\n', tmp_path / "remote"
    newest = max(layout.backups.iterdir())
    assert read_exports(layout) is None
    assert run("#!/bin/sh\necho password; exit 3").endswith("exited with status 3")
    assert "status 3" in next(export_findings(layout)).message
    assert "did not finish" in run("#!/bin/sh\nsleep 60 | cat", timeout_s=0.2)
    damaged = layout.backups / f"a_c1_2026-01-03T000000Z{SUFFIX}"
    damaged.write_bytes(b"damaged")
    assert "is not a valid backup" in run(copy)
    damaged.unlink()
    assert run(copy) == ""
    assert {file.name: file.read_bytes() for file in remote.iterdir()} == {newest.name: newest.read_bytes()}
    assert "over 3 hours old" in next(export_findings(layout)).message


def test_output_of_a_failed_command_is_only_in_a_private_file(exporting, caplog) -> None:
    layout, run = exporting
    error = run("#!/bin/sh\necho AWS_SECRET_ACCESS_KEY=marker; exit 3")
    assert ("marker" in layout.backup_output.read_text(), layout.backup_output.stat().st_mode & 0o777) == (True, 0o600)
    assert "marker" not in repr((error, list(export_findings(layout)), [vars(each) for each in caplog.records]))
    assert run("#!/bin/sh\n") == ""
    assert not layout.backup_output.exists()


def test_backup_of_a_cluster_with_ipsec_is_not_restored_without_it() -> None:
    backup, plain = DeclaredState(), Cluster(name="new", hosts=())
    backup.inventory.put(Declared(kind="Cluster", name="lost", spec=ClusterSettings(ipsec="on"), revision=1))
    check_encryption(backup, replace(plain, ipsec=IpsecStage.ON))
    with pytest.raises(Refused, match="encrypted tunnels"):
        check_encryption(backup, plain)


def test_backlog_leaves_the_newest_backup_as_the_latest(exporting, tmp_path: Path) -> None:
    layout, run = exporting
    assert run(f'#!/bin/sh\nbasename "$1" > {tmp_path}/latest\n') == ""
    assert (tmp_path / "latest").read_text().strip() == max(layout.backups.iterdir()).name


def test_backup_from_the_future_does_not_end_the_exports(exporting, tmp_path: Path) -> None:
    layout, run = exporting
    newest = max(layout.backups.iterdir())
    (layout.backups / f"a_c1_2099-01-01T000000Z{SUFFIX}").write_bytes(newest.read_bytes())
    assert run(f'#!/bin/sh\nbasename "$1" > {tmp_path}/latest\n') == ""
    assert (tmp_path / "latest").read_text().strip() == newest.name


@pytest.mark.parametrize("days", [100, -3650])
def test_backup_with_a_wrong_clock_deletes_none_and_the_next_one_is_the_latest(
    tier: Central, monkeypatch: pytest.MonkeyPatch, days: int
) -> None:
    layout, real = tier.layout("c1"), time.time
    own = Backups("test", "c1", layout)
    first, _ = asyncio.run(own.make())
    with monkeypatch.context() as wrong:
        wrong.setattr(time, "time", lambda: real() + days * 86400)
        second, _ = asyncio.run(own.make())
    assert is_backup_due(own.times(), time.time())
    third, about = asyncio.run(own.make())
    assert list(own.times().values())[-3:] == [first, second, third]
    assert backup_report(own, layout).made_s == about.made_s


def test_backup_never_replaces_a_link_or_a_device(tier: Central, tmp_path: Path) -> None:
    own = Backups("test", "c1", tier.layout("c1"))
    with (tmp_path / "redirected").open("w") as redirected:
        for name, target in {"stdout": f"/proc/self/fd/{redirected.fileno()}", "null": "/dev/null"}.items():
            (tmp_path / name).symlink_to(target)
            with pytest.raises(UserError, match="is not a regular file"):
                asyncio.run(own.make(tmp_path / name))
    (tmp_path / "latest").symlink_to(tmp_path / "redirected")
    _, about = asyncio.run(own.make(tmp_path / "latest"))
    assert ((tmp_path / "latest").is_symlink(), asyncio.run(verify(tmp_path / "redirected"))) == (True, about)


def test_command_runs_only_if_root_alone_can_have_written_it(exporting, tmp_path: Path) -> None:
    layout, run = exporting
    script = f"#!/bin/sh\ntouch {tmp_path}/ran\n"
    assert "must belong to root" in run(script, owner=65534)
    assert "writable by nobody else" in run(script, mode=0o775)
    assert "not executable" in run(script, mode=0o644)
    assert "Unix line ends" in run(script.replace("\n", "\r\n"))
    layout.backup_command.parent.chmod(0o777)
    assert "writable by nobody else" in run(script)
    assert not (tmp_path / "ran").exists()
