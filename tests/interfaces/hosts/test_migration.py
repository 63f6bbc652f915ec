"""The files of a host that a build before version 0.2.0 has written."""

from pathlib import Path

from ovenbird.agent import migration
from ovenbird.host.host_network.host_addresses import LastMove, last_move
from ovenbird.host.switch.underlay import Underlay, write_underlay
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.process.atomic_file import write_atomically

HOST = Host(name="c1", address="127.251.0.1", roles=frozenset(Role))


async def test_files_are_migrated_while_the_databases_are_down(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(migration, "CONNECT_S", 0.1)
    layout, names = Layout(tmp_path), ("cluster.yaml", "cluster.left", "ovenbird.db.former-3")
    files = [*(layout.state_dir / name for name in names), layout.former_cluster_file]
    for file in files:
        write_atomically(file, "it may have a password")
    moved = Underlay(interface="eth0", mac="0a:00:00:00:00:01", mtu=1500, addresses=("10.0.0.1/24",), routes=())
    write_underlay(moved, layout.state_dir / "underlay.json")
    await migration.migrate(Cluster(name="blue", hosts=(HOST,)), HOST, layout)
    assert {file.stat().st_mode & 0o777 for file in files} == {0o600}
    assert last_move(layout, "eth0") == LastMove(bridge=moved.home)
