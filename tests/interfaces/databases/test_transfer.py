"""Networks created with ovn-nbctl are imported alongside declared objects, and exported again."""

import asyncio
import contextlib
import hashlib
import json
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import pytest
from tests.daemons.ovn_central import SCHEMAS, OvnCentral
from tests.interfaces.central import Central, describe
from tests.interfaces.command import PROGRAM, Done, ovenbird
from tests.interfaces.databases.transfer_support import BY_HAND, DEADLINE_S, DECLARED, append, audit, child, ctl, rows
from tests.waiting import eventually_sync, is_listening

from ovenbird.central.backups.backups import Backups
from ovenbird.central.backups.transfer import read
from ovenbird.client.client import Client
from ovenbird.model.cluster import Database
from ovenbird.model.manifests.cluster_file import render_cluster


@pytest.fixture(scope="module")
def theirs(tmp_path_factory) -> Path:
    """An NB file with manually created networks, after its northd has processed them."""
    directory = tmp_path_factory.mktemp("theirs")

    async def make() -> None:
        async with OvnCentral(directory) as ovn:
            for line in BY_HAND.strip().splitlines():
                subprocess.run(f"ovn-nbctl --db=unix:{directory}/nb.sock {line}", shell=True, check=True, timeout=20)
            ovn.realise()

    asyncio.run(make())
    return directory / "nb.db"


@pytest.fixture(scope="module")
def tier(tmp_path_factory) -> Iterator[Central]:
    with Central(tmp_path_factory.mktemp("tier"), describe(1)) as running:
        file = running.layout("c1").cluster_file
        file.parent.mkdir(parents=True)
        file.write_text(render_cluster(running.cluster))
        running.start_api()
        eventually_sync(lambda: Client([running.socket()]).get("/v1/status")["databases"], within_s=DEADLINE_S)
        assert ovenbird("apply", "-f", "-", server=running.socket(), given=DECLARED).status == 0
        eventually_sync(lambda: "port web" in ctl(running, Database.NB, "show"), within_s=DEADLINE_S)
        yield running


def transfer(tier: Central, *words: str | Path) -> Done:
    return ovenbird("db", *words, "--root", tier.layout("c1").root, "--node", "c1")


def query(file: Path, table: str, *columns: str) -> dict[str, list]:
    ask = json.dumps(["OVN_Northbound", {"op": "select", "table": table, "where": [], "columns": ["_uuid", *columns]}])
    done = subprocess.run(["ovsdb-tool", "query", file, ask], check=True, capture_output=True, text=True, timeout=20)
    return {row["_uuid"][1]: [row[one] for one in columns] for row in json.loads(done.stdout)[0]["rows"]}


def test_imported_networks_are_complete_and_coexist_with_declared_objects(theirs: Path, tier: Central) -> None:
    before = rows(tier, "Logical_Switch_Port", "name")
    planned = transfer(tier, "import", theirs, "--dry-run", "-o", "json")
    assert planned.status == 0, planned.out
    assert planned.json["names"] == {"Logical_Switch": ["old", "out"], "Logical_Router": ["edge"]}
    notes = zip(("former-gateway", "datacentre"), planned.json["notes"], strict=True)
    assert all(word in note for word, note in notes)
    assert rows(tier, "Logical_Switch_Port", "name") == before

    done = transfer(tier, "import", theirs)
    assert done.status == 0, done.err
    for table, columns in {
        "Logical_Switch": ("name", "ports", "acls", "load_balancer"),
        "Logical_Router_Port": ("name", "mac", "networks", "gateway_chassis"),
        "Port_Group": ("name", "ports"),
        "NAT": ("external_ip", "logical_ip"),
    }.items():
        wanted = query(theirs, table, *columns)
        assert {uuid: row for uuid, row in rows(tier, table, *columns).items() if uuid in wanted} == wanted

    run = tier.layout("c1").database_run
    remotes = [f"--ovn{one.short}-db=unix:{run(one)}.sock" for one in (Database.NB, Database.SB)]
    with child("ovn-northd", *remotes, f"--unixctl={tier.directory}/northd.ctl"):
        eventually_sync(lambda: rows(tier, "NB_Global"), within_s=DEADLINE_S)
        ctl(tier, Database.NB, "--wait=sb", "sync")
    bound = ctl(tier, Database.SB, "--bare", "--columns=logical_port", "list", "Port_Binding").split()
    assert {"vm1", "vm2", "web", "cr-edge-out"} <= set(bound)
    given = {
        name: address for name, address in query(theirs, "Logical_Switch_Port", "name", "dynamic_addresses").values()
    }
    assert given["vm1"], "the source's northd assigned it an address"
    assert [given["vm1"]] in [
        row[1:] for row in rows(tier, "Logical_Switch_Port", "name", "dynamic_addresses").values()
    ]
    assert audit(tier) == (0, 0)
    assert "nothing to import" in transfer(tier, "import", theirs).out


def test_a_backup_for_another_machine_is_written_to_stdout(tier: Central, tmp_path: Path) -> None:
    words = ("backup", "create", "-", "--root", tier.layout("c1").root, "--node", "c1")
    with (tmp_path / "fetched").open("wb") as file:
        subprocess.run([*PROGRAM, *words], stdout=file, check=True, timeout=60)
    assert "2 declared objects" in ovenbird("backup", "verify", tmp_path / "fetched").out
    assert list(tier.layout("c1").backups.iterdir()) == []


def test_import_from_a_backup_restores_manually_created_rows(tier: Central, tmp_path: Path) -> None:
    ctl(tier, Database.NB, "lsp-add", "blue", "by-hand")  # in a switch that Ovenbird owns
    switches = rows(tier, "Logical_Switch", "name", "ports")
    file, _ = asyncio.run(Backups("test", "c1", tier.layout("c1")).make(tmp_path / "b.tar.gz"))
    ctl(tier, Database.NB, "lsp-del", "by-hand")
    assert rows(tier, "Logical_Switch", "name", "ports") != switches
    done = transfer(tier, "import", file)
    assert (done.status, "1 rows imported: 1 Logical_Switch_Port" in done.out) == (0, True), done
    assert rows(tier, "Logical_Switch", "name", "ports") == switches
    ctl(tier, Database.NB, "lsp-del", "by-hand")


def test_name_conflicts_are_reported_together_and_nothing_is_imported(tier: Central, tmp_path: Path) -> None:
    file = written(tmp_path, Logical_Switch=[{"name": "blue"}, {"name": "free"}], Address_Set=[{"name": "web"}])
    port = str(uuid.uuid4())
    switch = {"name": "other", "ports": ["uuid", port]}
    append(file, {"Logical_Switch_Port": {port: {"name": "web"}}, "Logical_Switch": {str(uuid.uuid4()): switch}})
    before = rows(tier, "Logical_Switch", "name")
    refused = transfer(tier, "import", file, "-o", "json")
    problems = {(one["kind"], one["name"]): one["message"] for one in refused.json["error"]["problems"]}
    assert (refused.status, problems.keys()) == (3, {("Logical_Switch", "blue"), ("port", "web")})
    assert "declared object Port/web" in problems["port", "web"]
    assert rows(tier, "Logical_Switch", "name") == before


@pytest.mark.long
def test_ten_thousand_ports_are_imported_in_one_transaction(tier: Central, tmp_path: Path) -> None:
    file = written(tmp_path)
    ports = {str(uuid.uuid4()): {"name": f"many{number}"} for number in range(10_000)}
    members = ["set", [["uuid", port] for port in ports]]
    append(
        file, {"Logical_Switch_Port": ports, "Logical_Switch": {str(uuid.uuid4()): {"name": "many", "ports": members}}}
    )
    done = transfer(tier, "import", file, "-o", "json")
    assert (done.status, done.json["rows"]["Logical_Switch_Port"]) == (0, 10_000)
    assert len(ctl(tier, Database.NB, "lsp-list", "many").splitlines()) == 10_000
    ctl(tier, Database.NB, "ls-del", "many")


@pytest.mark.long
def test_data_in_unsupported_columns_is_reported(tier: Central, tmp_path: Path) -> None:
    schema = json.loads((SCHEMAS / "ovn-nb.ovsschema").read_text())
    schema["version"] = "99.0.0"
    schema["tables"]["Logical_Switch"]["columns"]["novel"] = {"type": "string"}
    file = written(tmp_path, schema, Logical_Switch=[{"name": "plain"}])
    assert transfer(tier, "import", file, "--dry-run").status == 0
    append(file, {"Logical_Switch": {str(uuid.uuid4()): {"name": "odd", "novel": "yes"}}})
    refused = transfer(tier, "import", file)
    assert (refused.status, "Logical_Switch.novel" in refused.err) == (3, True), refused


@pytest.mark.long
def test_raft_member_file_is_read_completely_or_refused(tier: Central, tmp_path: Path) -> None:
    newer = json.loads((SCHEMAS / "ovn-nb.ovsschema").read_text())
    newer["version"] = "99.0.0"
    (tmp_path / "newer").write_text(json.dumps(newer))
    file, remote = tmp_path / "member.db", f"unix:{tmp_path}/nb.sock"
    create = ["ovsdb-tool", "create-cluster", file, SCHEMAS / "ovn-nb.ovsschema", f"unix:{tmp_path}/raft"]
    subprocess.run(create, check=True, timeout=20)
    with child("ovsdb-server", f"--remote=p{remote}", f"--unixctl={tmp_path}/ctl", file):
        eventually_sync(lambda: is_listening(tmp_path / "nb.sock"), within_s=DEADLINE_S)
        nbctl = ["ovn-nbctl", f"--db={remote}", "--timeout=20"]
        subprocess.run([*nbctl, "ls-add", "first"], check=True, timeout=25)
        assert "first" in transfer(tier, "import", file, "--dry-run").out
        subprocess.run(["ovsdb-client", "convert", remote, tmp_path / "newer"], check=True, timeout=20)
        subprocess.run([*nbctl, "ls-add", "second"], check=True, timeout=25)
        for source in (file, remote):
            done = transfer(tier, "import", source, "--dry-run")
            whole = "Logical_Switch: first, second" in done.out
            assert whole or (source == file and f"cannot read {file} completely" in done.err), done


@pytest.mark.long
def test_entries_that_raft_has_replaced_are_not_imported(tmp_path: Path) -> None:
    """A leader without a quorum logs a change, and its successor later overwrites that entry."""
    file = tmp_path / "member.db"
    subprocess.run(["ovsdb-tool", "create-cluster", file, SCHEMAS / "ovn-nb.ovsschema", "unix:raft"], check=True)
    with file.open("ab") as log:
        for term, index, name in ((2, 2, "first"), (2, 3, "never"), (2, 4, "never-too"), (3, 3, "second")):
            data = [None, {"Logical_Switch": {str(uuid4()): {"name": name}}}]
            record = f"{json.dumps({'term': term, 'index': index, 'eid': str(uuid4()), 'data': data})}\n".encode()
            log.write(f"OVSDB CLUSTER {len(record)} {hashlib.sha1(record).hexdigest()}\n".encode() + record)
    rows = asyncio.run(read(str(file))).rows["Logical_Switch"]
    assert sorted(row["name"] for row in rows.values()) == ["first", "second"]


def test_source_that_is_not_a_northbound_database_is_refused(tier: Central, tmp_path: Path) -> None:
    (tmp_path / "text").write_text("hello")
    southbound = tier.layout("c1").database_file(Database.SB)
    for source, why in {
        tmp_path / "text": "unexpected file format",
        tmp_path / "none": "No such file",
        southbound: "is OVN_Southbound",
        "ssl:127.0.0.1:1": "requires the TLS keys",
        f"unix:{tmp_path}/none": "failed to connect",
    }.items():
        done = transfer(tier, "import", source)
        assert (done.status, why in done.err) == (2, True), done


def test_plain_ovn_works_with_the_exported_files(tier: Central, tmp_path: Path) -> None:
    done = transfer(tier, "export", tmp_path, "-o", "json")
    assert done.status == 0, done.out
    assert "already exist" in transfer(tier, "export", tmp_path).err
    with contextlib.ExitStack() as running:
        for database, file in done.json["files"].items():
            remote = f"--remote=punix:{tmp_path}/{database}"
            running.enter_context(child("ovsdb-server", remote, f"--unixctl={tmp_path}/{database}.ctl", file))
            eventually_sync((tmp_path / database).exists, within_s=DEADLINE_S)
        remotes = [f"--ovn{database}-db=unix:{tmp_path}/{database}" for database in ("nb", "sb")]
        running.enter_context(child("ovn-northd", *remotes, f"--unixctl={tmp_path}/northd.ctl"))
        nbctl = ["ovn-nbctl", f"--db=unix:{tmp_path}/nb", "--timeout=20"]
        subprocess.run([*nbctl, "--wait=sb", "lsp-add", "blue", "plain"], check=True, timeout=25)
        shown = subprocess.run([*nbctl, "lsp-list", "blue"], check=True, capture_output=True, text=True, timeout=25)
        assert ("(plain)" in shown.stdout, "(web)" in shown.stdout) == (True, True)


def written(directory: Path, schema: dict | None = None, **tables: list[dict]) -> Path:
    """Create an NB file with these rows."""
    file, text = directory / "made.db", directory / "schema"
    text.write_text(json.dumps(schema) if schema else (SCHEMAS / "ovn-nb.ovsschema").read_text())
    subprocess.run(["ovsdb-tool", "create", file, text], check=True, timeout=20)
    for table, found in tables.items():
        append(file, {table: {str(uuid.uuid4()): row for row in found}})
    return file
