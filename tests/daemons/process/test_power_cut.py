"""State files survive a power cut.

The disk is the image of a loop device. A copy taken while it is mounted has only what was written to the device.
"""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.daemons.site import cluster_of
from tests.raft_cluster import NB_SCHEMA, run

from ovenbird.central.retiring import abandon_databases, database_files
from ovenbird.host.workloads.record import Record
from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.pki.key_files import write_host
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.daemons.database_files import make_file
from ovenbird.process.system.cluster_uuid import read_cluster_uuid, store_cluster_uuid

pytestmark = pytest.mark.daemons
UUID = "5d2c1e01-7b7a-4f0e-9c58-0a1b2c3d4e5f"


@contextmanager
def mounted(image: Path) -> Iterator[Path]:
    """Mount an image in a namespace of its own. ext4 must not flush anything unasked."""
    place = image.with_suffix(".mounted")
    place.mkdir()
    script = 'mount -o loop,commit=600,noauto_da_alloc "$1" "$2" && echo mounted && exec cat'
    command = ["unshare", "--mount", "sh", "-c", script, "sh", image, place]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        if not holder.stdout.readline():
            pytest.skip("loop devices do not work here")
        yield Path(f"/proc/{holder.pid}/root{place}")


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    run("mkfs.ext4", "-q", str(tmp_path / "disk"), "16M")
    with mounted(tmp_path / "disk") as root:
        yield root


@contextmanager
def after_power_cut(tmp_path: Path) -> Iterator[Path]:
    run("cp", "--sparse=always", str(tmp_path / "disk"), str(tmp_path / "copy"))
    with mounted(tmp_path / "copy") as root:
        yield root


def test_plain_write_is_lost(disk: Path, tmp_path: Path) -> None:
    (disk / "file").write_text("new")
    with after_power_cut(tmp_path) as root:
        assert not (root / "file").exists() or not (root / "file").read_text()


def test_replaced_file_has_its_new_content_and_mode(disk: Path, tmp_path: Path) -> None:
    for text in ("old", "new"):
        write_atomically(disk / "new/directory/file", text, mode=0o640)
    with after_power_cut(tmp_path) as root:
        file = root / "new/directory/file"
        assert (file.read_text(), file.stat().st_mode & 0o777, list(file.parent.iterdir())) == ("new", 0o640, [file])


def test_cluster_uuid_is_kept(disk: Path, tmp_path: Path) -> None:
    store_cluster_uuid(Layout(disk), UUID)
    with after_power_cut(tmp_path) as root:
        assert read_cluster_uuid(Layout(root)) == UUID


def test_workload_that_was_removed_from_the_record_stays_removed(disk: Path, tmp_path: Path) -> None:
    Record(disk / "attachments.json", made={"vm1": {}, "vm2": {}}).remove("vm1")
    with after_power_cut(tmp_path) as root:
        assert '"vm2"' in (text := (root / "attachments.json").read_text())
        assert '"vm1"' not in text


def test_renewed_key_and_certificate_are_kept_together(disk: Path, tmp_path: Path) -> None:
    for number in (1, 2, 3):
        write_host(disk / "tls", key=f"key {number}", certificate=f"certificate {number}", trusted="CA")
    with after_power_cut(tmp_path) as root:
        assert [(root / "tls" / name).read_text() for name in ("host-key.pem", "host.pem")] == [
            "key 3",
            "certificate 3",
        ]


async def test_new_database_file_is_kept(disk: Path, tmp_path: Path) -> None:
    await make_file(disk / "ovn/nb.db", "create", "{file}", str(NB_SCHEMA))
    with after_power_cut(tmp_path) as root:
        assert run("ovsdb-tool", "db-name", str(root / "ovn/nb.db")).strip() == "OVN_Northbound"


async def test_archived_databases_stay_archived(disk: Path, tmp_path: Path) -> None:
    layout, cluster = Layout(disk), cluster_of(1)
    for database in Database:
        await make_file(layout.database_file(database), "create", "{file}", str(NB_SCHEMA))
    await abandon_databases(cluster, cluster.hosts[0], layout)
    with after_power_cut(tmp_path) as root:
        assert database_files(Layout(root)) == []
        assert len(list(root.glob("var/lib/*/*.db.removed-*"))) == len(Database)
