"""`backup restore` with the NB rows of other systems, on real databases and a real ovn-northd."""

import asyncio
import json
import select
import shlex
import socket
import subprocess
import tarfile
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

import pytest
from tests.interfaces.central import SCHEMAS, Central, describe
from tests.interfaces.command import PROGRAM, Done, ovenbird
from tests.interfaces.databases.transfer_support import BY_HAND, DECLARED, append, audit, child, ctl, rows
from tests.samples.stored import SAMPLES, assert_whole
from tests.waiting import eventually_sync

from ovenbird.central.backups import backups, transfer
from ovenbird.central.backups.backups import Backups
from ovenbird.cli import main
from ovenbird.client.client import Client
from ovenbird.model.cluster import Database
from ovenbird.model.manifests.cluster_file import render_cluster
from ovenbird.plan.backups.nb_restore import foreign_rows
from ovenbird.plan.objects.rows import OWNER
from ovenbird.plan.transfer.nb_batches import BATCH_ROWS
from ovenbird.process.archive import members

MIXED = """
lsp-add blue by-hand -- ls-lb-add blue lb1 -- pg-add both web vm1
set NB_Global . name=site1 options:use_ct_inv_match=false external_ids:owner=cms external_ids:ovenbird-adopted=abc
lr-add twin -- --add-duplicate lr-add twin
"""


@contextmanager
def cluster(directory: Path, centrals: int = 1) -> Iterator[Central]:
    with Central(directory, describe(centrals)) as tier:
        file = tier.layout("c1").cluster_file
        file.parent.mkdir(parents=True)
        file.write_text(render_cluster(tier.cluster))
        tier.start_api()
        remotes = [f"--ovn{one.short}-db={','.join(tier.remotes[one])}" for one in (Database.NB, Database.SB)]
        with child("ovn-northd", *remotes, f"--unixctl={directory}/northd.ctl"):
            eventually_sync(lambda: Client([tier.socket()]).get("/v1/status")["databases"], within_s=20)
            eventually_sync(lambda: rows(tier, "NB_Global"), within_s=20)
            yield tier


def nbctl(tier: Central, lines: str) -> str:
    """Run the commands, and wait until ovn-northd has processed them."""
    output = [ctl(tier, Database.NB, *shlex.split(line)) for line in lines.strip().splitlines()]
    ctl(tier, Database.NB, "--wait=sb", "sync")
    return "".join(output).strip()


def set_gateway(tier: Central, columns: str) -> None:
    (uuid,) = rows(tier, "Gateway_Chassis")
    nbctl(tier, f"set Gateway_Chassis {uuid} {columns}")


def populate(tier: Central, file: Path) -> Path:
    nbctl(tier, "ls-add gone")  # a new ovn-northd would allocate its tunnel key
    assert ovenbird("apply", "-f", "-", server=tier.socket(), given=DECLARED).status == 0
    eventually_sync(lambda: "port web" in nbctl(tier, "show"), within_s=20)
    nbctl(tier, f"{BY_HAND.strip()}{MIXED}ls-del gone")
    set_gateway(tier, """priority=31 'external_ids:ovenbird-priority="10:31"'""")
    # A surviving chassis is what makes the tunnel keys matter.
    ctl(tier, Database.SB, "chassis-add", "n1", "geneve", tier.cluster.hosts[-1].address)
    return asyncio.run(Backups("test", "c1", tier.layout("c1")).make(file))[0]


def state(tier: Central) -> dict:
    """Return the foreign rows, their links from the declared switch, NB's settings, and all tunnel keys."""
    nbctl(tier, "")
    keys = ("--format=csv", "--columns=_uuid,tunnel_key", "list")
    return {
        "foreign": foreign_rows(asyncio.run(transfer.read_own(tier.layout("c1")))),
        "switches": rows(tier, "Logical_Switch", "ports", "load_balancer"),
        "settings": list(rows(tier, "NB_Global", "name", "options", "external_ids").values()),
        "keys": [
            sorted(ctl(tier, Database.SB, *keys, table).split()) for table in ("Datapath_Binding", "Port_Binding")
        ],
    }


def keys_by_name(tier: Central) -> set[str]:
    tables = (("Datapath_Binding", "external_ids"), ("Port_Binding", "logical_port"))
    listed = (("--format=csv", f"--columns={name},tunnel_key", "list", table) for table, name in tables)
    return {line for each in listed for line in ctl(tier, Database.SB, *each).splitlines()}


def words(tier: Central, file: Path, *options: str) -> list[str]:
    local = ["--root", str(tier.layout("c1").root), "--node", "c1"]
    return ["--server", f"unix:{tier.socket()}", "backup", "restore", str(file), *local, *options]


def restore(tier: Central, file: Path, *options: str, status: int = 0) -> Done:
    done = ovenbird(*words(tier, file, *options))
    assert done.status == status, done
    return done


def kill_when(tier: Central, file: Path, is_reached: Callable[[], bool]) -> None:
    """Start a restore, kill it, and wait until ovn-northd has processed what it left."""
    with subprocess.Popen([*PROGRAM, *words(tier, file)], stdout=subprocess.DEVNULL) as running:
        try:
            eventually_sync(is_reached, within_s=60, every_s=0.001)
        finally:
            running.kill()
    nbctl(tier, "")


@pytest.fixture(scope="module")
def lost(tmp_path_factory) -> tuple[Path, dict, set[str]]:
    """The backup of a cluster that no longer exists, its state, and its tunnel keys."""
    directory = tmp_path_factory.mktemp("lost")
    with cluster(directory) as tier:
        return populate(tier, directory / "backup.tar.gz"), state(tier), keys_by_name(tier)


@pytest.fixture
def tier(tmp_path: Path) -> Iterator[Central]:
    with cluster(tmp_path) as running:
        yield running


def test_new_cluster_gets_the_foreign_rows_once_with_their_uuids_and_tunnel_keys(lost: tuple, tier: Central) -> None:
    (file, before, _), empty = lost, state(tier)
    planned = restore(tier, file, "--dry-run", "-o", "json").json["foreign_rows"]
    assert {row["uuid"] for row in planned["missing"]} == before["foreign"].keys()
    assert state(tier) == empty

    assert "Logical_Router/edge created" in restore(tier, file).out
    assert state(tier) == before
    assert audit(tier) == (0, 0)

    nbctl(tier, "acl-del old")
    again = restore(tier, file, "-o", "json").json
    assert (again["foreign_rows"]["mode"], nbctl(tier, "acl-list old")) == ("skip", "")
    assert ["--foreign-rows" in each["hint"] for each in again["warnings"]] == [True]


@pytest.mark.long
def test_newer_rows_in_a_live_cluster_are_overwritten_only_on_request(tier: Central, tmp_path: Path) -> None:
    file = populate(tier, tmp_path / "backup.tar.gz")
    before = state(tier)["foreign"]
    nbctl(
        tier,
        """
        lsp-del by-hand -- lsp-add old newer -- pg-set-ports group1 vm1 newer -- ls-lb-del blue
        lsp-set-addresses vm2 0a:00:00:00:00:09 -- lsp-set-port-security vm2 -- lsp-set-options vm1 mcast_flood=true
        """,
    )
    set_gateway(tier, "priority=10 external_ids={}")
    changed = state(tier)
    for options in ((), ("--foreign-rows", "skip"), ("--foreign-rows", "overwrite", "--dry-run")):
        done = restore(tier, file, *options)
        assert state(tier) == changed
    assert done.out.splitlines() == [
        "Logical_Switch_Port/by-hand created (dry run)",
        "Logical_Switch/blue overwritten: load_balancer (dry run)",
        "Logical_Switch_Port/vm1 overwritten: options (dry run)",
        "Logical_Switch_Port/vm2 overwritten: addresses, port_security (dry run)",
        "Port_Group/group1 overwritten: ports (dry run)",
    ]

    restore(tier, file, "--foreign-rows", "missing")
    now = state(tier)["foreign"]
    assert now == {uuid: changed["foreign"].get(uuid) or before[uuid] for uuid in (*before, *changed["foreign"])}

    restore(tier, file, "--foreign-rows", "overwrite")
    now = state(tier)["foreign"]
    different = {row["name"] for uuid, row in now.items() if row != before.get(uuid)}
    assert different == {"newer", "old", "group1", "edge-out-former-gateway"}
    assert len(nbctl(tier, "--bare --columns=ports list Port_Group group1").split()) == 3
    assert "lb1" in nbctl(tier, "ls-lb-list blue")
    assert restore(tier, file, "--foreign-rows", "overwrite").out == ""


@pytest.mark.long
def test_backup_is_unpacked_once_and_nothing_is_left(tier: Central, tmp_path: Path, monkeypatch) -> None:
    file, _ = asyncio.run(Backups("test", "c1", tier.layout("c1")).make(tmp_path / "own/b.tar.gz"))
    opened = []
    monkeypatch.setattr(backups, "members", lambda *given: opened.append(given[0]) or members(*given))
    monkeypatch.setattr(tempfile, "tempdir", str(file.parent))
    assert main.run(["backup", "verify", str(file)]) == 0
    assert main.run(["--server", f"unix:{tier.socket()}", "backup", "restore", "--dry-run", str(file)]) == 0
    assert (opened, list(file.parent.iterdir())) == ([file, file], [file])


def test_refusals_change_nothing(lost: tuple, tier: Central) -> None:
    file, before, _ = lost

    def refused(*options: str) -> dict:
        was = state(tier)
        error = restore(tier, file, "-o", "json", *options, status=3).json["error"]
        assert state(tier) == was
        return error

    nbctl(tier, "pg-add group1")  # as Neutron creates neutron_pg_drop when it starts
    error = refused()
    assert (error["code"], error["problems"][0]["name"]) == ("cannot_restore", "group1")
    assert refused("--dry-run") == error
    nbctl(tier, "pg-del group1 -- ls-add unrelated")
    assert refused("--foreign-rows", "missing")["code"] == "other_cluster"
    assert refused("--foreign-rows", "missing", "--root", "/nowhere")["code"] == "central_only"

    nbctl(tier, "ls-add second")  # `unrelated` has the tunnel key of the deleted switch, and this one that of `blue`
    assert "tunnel keys of 1 switches" in restore(tier, file, "--foreign-rows", "missing", "--from-other-cluster").err
    vm1 = nbctl(tier, "get Logical_Switch_Port vm1 dynamic_addresses").strip('"')
    assert vm1 in [row.get("dynamic_addresses") for row in before["foreign"].values()], "another MAC prefix is in use"


@pytest.mark.long
def test_restore_from_elsewhere_warns_and_a_local_one_completes_it(lost: tuple, tier: Central) -> None:
    file, before, _ = lost
    done = ovenbird("backup", "restore", file, server=tier.socket())
    assert (done.status, "as root on a central host" in done.err) == (0, True), done
    assert state(tier)["foreign"] == {}
    restore(tier, file)
    assert state(tier) == before


@pytest.mark.long
@pytest.mark.parametrize(("database", "written"), [(Database.SB, b"tunnel keys"), (Database.OVENBIRD, b"10.1.0.0")])
def test_killed_restore_is_finished_by_repeating_it(
    lost: tuple, tier: Central, database: Database, written: bytes
) -> None:
    file, before, _ = lost
    kill_when(tier, file, lambda: written in tier.layout("c1").database_file(database).read_bytes())
    restore(tier, file)
    assert state(tier) == before


@pytest.mark.long
@pytest.mark.parametrize("deleted", ["switch", "port"])
def test_bindings_that_ovn_northd_created_anew_are_replaced_with_those_of_the_backup(
    lost: tuple, tier: Central, deleted: str
) -> None:
    """After a killed restore, ovn-northd can get its lock back before it has received the declared objects."""
    file, before, _ = lost
    kill_when(tier, file, lambda: b"10.1.0.0" in tier.layout("c1").database_file(Database.OVENBIRD).read_bytes())
    eventually_sync(lambda: "port web" in nbctl(tier, "show"), within_s=20)
    command = "ls-del blue" if deleted == "switch" else "lsp-del web"

    def is_created_anew() -> bool:  # the controller repairs NB, and is sometimes faster than ovn-northd
        nbctl(tier, command)
        eventually_sync(lambda: "port web" in nbctl(tier, "show"), within_s=20)
        nbctl(tier, "")
        (uuid,) = ctl(tier, Database.SB, "--bare", "--columns=_uuid", "list", "Port_Binding", "web").split()
        return not any(row.startswith(uuid) for row in before["keys"][1])

    eventually_sync(is_created_anew, within_s=60)
    restore(tier, file)
    assert state(tier) == before


def rewritten(
    file: Path, directory: Path, edit: Callable[[dict], None], *operations: dict, added: dict | None = None
) -> Path:
    """Return a copy of a backup whose NB has an edited schema, and further changes."""
    with tarfile.open(file) as archive:
        archive.extractall(directory)
    schema = json.loads(SCHEMAS[Database.NB].read_text())
    edit(schema)
    (directory / "schema").write_text(json.dumps(schema))
    for tool in (("convert", "nb.db", "schema"), ("transact", "nb.db", json.dumps([Database.NB.value, *operations]))):
        subprocess.run(["ovsdb-tool", *tool], cwd=directory, check=True, capture_output=True, timeout=120)
    if added:
        append(directory / "nb.db", added)
    packed = ["tar", "-czf", "other.tar.gz", "about.json", "nb.db", "sb.db", "ovenbird.db"]
    subprocess.run(packed, cwd=directory, check=True, timeout=120)
    return directory / "other.tar.gz"


@pytest.mark.long
def test_column_of_a_newer_ovn_is_refused_and_one_of_an_older_is_left_out(
    lost: tuple, tier: Central, tmp_path: Path
) -> None:
    def from_version(version: str) -> Path:
        def edit(schema: dict) -> None:
            schema["version"] = version
            schema["tables"]["Logical_Switch"]["columns"]["novel"] = {"type": "string"}
            del schema["tables"]["Logical_Switch"]["columns"]["copp"]

        use = {"op": "update", "table": "Logical_Switch", "where": [["name", "==", "old"]], "row": {"novel": "yes"}}
        return rewritten(lost[0], tmp_path / version, edit, use)

    assert "Logical_Switch.novel" in restore(tier, from_version("99.0.0"), status=3).err
    assert "Logical_Switch.novel: is left out" in restore(tier, from_version("5.0.0")).err
    assert state(tier) == lost[1]


@pytest.mark.long
def test_rows_of_an_object_that_the_backup_does_not_declare_are_left_out(
    lost: tuple, tier: Central, tmp_path: Path
) -> None:
    """A backup copies the three databases one after another, so its NB can be newer than its declared objects."""
    file, before, _ = lost
    port = {"op": "insert", "table": "Logical_Switch_Port", "uuid-name": "port", "row": {"name": "orphan"}}
    owned = ["map", [[OWNER, "Network/late"]]]
    switch = {"name": "late", "ports": ["named-uuid", "port"], "external_ids": owned}
    group = {"op": "mutate", "table": "Port_Group", "where": [["name", "==", "group1"]]}
    operations = (
        port,
        {"op": "insert", "table": "Logical_Switch", "row": switch},
        {**group, "mutations": [["ports", "insert", ["named-uuid", "port"]]]},
    )
    done = restore(tier, rewritten(file, tmp_path / "newer", lambda _: None, *operations))
    assert ("Network/late" in done.err, "orphan" in done.err, "orphan" in done.out) == (True, True, False)
    assert state(tier) == before


@pytest.mark.long
def test_large_restore_that_is_killed_between_its_transactions_is_finished_by_repeating_it(
    lost: tuple, tier: Central, tmp_path: Path
) -> None:
    ports = {str(uuid4()): {"name": f"many{number}"} for number in range(8 * BATCH_ROWS)}
    members, acl = ["set", [["uuid", port] for port in ports]], str(uuid4())
    key = ["map", [["requested-tnl-key", "99"]]]  # the backup's SB lacks this switch
    added = {
        "Logical_Switch_Port": ports,
        "Logical_Switch": {str(uuid4()): {"name": "many", "ports": members, "other_config": key}},
        "ACL": {acl: {"direction": "to-lport", "match": "outport == @many", "action": "drop"}},
        "Port_Group": {str(uuid4()): {"name": "many", "ports": members, "acls": ["uuid", acl]}},
    }
    file = rewritten(lost[0], tmp_path / "large", lambda _: None, added=added)
    log = tier.layout("c1").database_file(Database.NB)
    kill_when(tier, file, lambda: b"many" in log.read_bytes())
    some = rows(tier, "Logical_Switch_Port", "name")
    (group,) = (members for name, members in rows(tier, "Port_Group", "name", "ports").values() if name == "many")
    assert 0 < len(some.keys() & ports.keys()) == len(group[1]) < len(ports), "no port is outside its group"

    # If the last transaction reaches ovn-northd after its lock, it allocates new keys. Make that certain.
    for table in ("Datapath_Binding", "Port_Binding"):
        for uuid in ctl(tier, Database.SB, "--bare", "--columns=_uuid", "find", table, "tunnel_key=2").split():
            ctl(tier, Database.SB, "set", table, uuid, "tunnel_key=9000")

    restore(tier, file)
    now = state(tier)
    assert now["foreign"].keys() == lost[1]["foreign"].keys() | {uuid for table in added.values() for uuid in table}
    assert len(nbctl(tier, "--bare --columns=ports list Port_Group many").split()) == len(ports)
    assert now["settings"] == lost[1]["settings"]
    assert keys_by_name(tier) > lost[2]


@pytest.mark.long
@pytest.mark.parametrize("file", sorted(SAMPLES.glob("*/backup.tar.gz")), ids=lambda file: file.parent.name)
def test_backup_of_an_earlier_version_is_restored_with_its_foreign_rows(tmp_path: Path, file: Path) -> None:
    with cluster(tmp_path) as tier:
        restore(tier, file)
        assert nbctl(tier, "get Logical_Switch theirs name") == "theirs"
        assert_whole(Client([tier.socket()]).get("/v1/objects")["objects"], file.parent)


@pytest.mark.long
def test_tunnel_keys_survive_an_ovn_northd_that_receives_nb_late(lost: tuple, tmp_path: Path) -> None:
    """It reaches NB through a proxy, which is stopped until ovn-northd has deleted the restored keys."""
    (file, _, keys), late = lost, f"unix:{tmp_path}/proxy.sock"
    changes = tmp_path / "changes"  # the keys exist too briefly for polling
    with cluster(tmp_path) as tier:
        subprocess.run(["ovs-appctl", "-t", tmp_path / "northd.ctl", "exit"], check=True, timeout=10)
        nb, sb = (",".join(tier.remotes[one]) for one in (Database.NB, Database.SB))
        monitor = f"exec ovsdb-client monitor {sb} Datapath_Binding tunnel_key > {changes}"
        with (
            child("sh", "-c", monitor),
            proxy(tmp_path / "proxy.sock", nb) as forwards,
            child("ovn-northd", f"--ovnnb-db={late}", f"--ovnsb-db={sb}", f"--unixctl={tmp_path}/late.ctl"),
        ):
            nbctl(tier, "")
            forwards.clear()
            with subprocess.Popen([*PROGRAM, *words(tier, file)], stdout=subprocess.DEVNULL) as restoring:
                try:
                    eventually_sync(lambda: "delete" in changes.read_text(), within_s=20)
                finally:
                    forwards.set()
            assert restoring.returncode == 0
            nbctl(tier, "")
            assert keys_by_name(tier) == keys


@contextmanager
def proxy(path: Path, remote: str) -> Iterator[threading.Event]:
    """Connect the clients of a Unix socket to a TCP remote, one at a time. Data passes while the event is set."""

    def accept() -> None:
        with suppress(OSError):
            while True:  # the server closes a connection whose inactivity probe was held back
                forward(listener.accept()[0])

    def forward(client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(remote.split(":")[1:]) as server:
            while (source := select.select([client, server], [], [])[0][0]) and (data := source.recv(1 << 16)):
                forwards.wait()
                (server if source is client else client).sendall(data)

    forwards = threading.Event()
    forwards.set()
    with socket.create_server(str(path), family=socket.AF_UNIX) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield forwards
