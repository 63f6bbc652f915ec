"""Central hosts that change their address or are replaced: members change one at a time, and all clients follow."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from tests.daemons.hosts.moved_support import ask, leader, trading_pair
from tests.daemons.site import CentralHosts
from tests.interfaces.command import PROGRAM, Done
from tests.waiting import eventually, eventually_sync

from ovenbird.controller.store.records import CLUSTER_UUID
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.records.marks import REMOVED_MARK
from ovenbird.ovsdb import Client, Transaction
from ovenbird.pki.ca import CertificateAuthority, new_key, request
from ovenbird.pki.key_files import write_cas, write_host

pytestmark = [pytest.mark.daemons, pytest.mark.long]
JOIN = """
import sys
from pathlib import Path
from ovenbird.install.join import join_cluster
from ovenbird.pki.join_client import JoinClient
from ovenbird.install.this_host import ThisHost
from ovenbird.pki.tokens import read_token
from ovenbird.model.cluster import Role
from ovenbird.model.layout import Layout
word, name, address, root = sys.argv[1:]
host = ThisHost(name=name, address=address, interface="lo", mtu=1500, uplinks={})
join_cluster(JoinClient(read_token(word)), host, [Role.CENTRAL], Layout(Path(root)))
"""
"""`ovenbird join` without its preflight checks of the machine."""


def address_of(number: int) -> str:
    return f"10.8.0.{number}"


def host(number: int) -> Host:
    return Host(name=f"c{number}", address=address_of(number), roles=frozenset({Role.CENTRAL}))


@pytest.fixture
def size() -> int:
    return 3


@pytest.fixture
def site(tmp_path: Path, size: int) -> Iterator[CentralHosts]:
    """Central hosts of a cluster whose hosts are declared."""
    keys = tmp_path / "keys"
    authority, key = CertificateAuthority.new("site"), new_key()
    write_cas(keys, authority)
    certificate = authority.sign(request(key, "c1"), "c1", address_of(1))
    write_host(keys, key=key, certificate=certificate, trusted=authority.certificate)
    made = CentralHosts(tmp_path, Cluster(name="site", hosts=tuple(map(host, range(1, size + 1))), tls=str(keys)))
    try:
        for each in made.cluster.hosts:
            layout = made.layout(each.name)
            layout.state_dir.mkdir(parents=True)
            layout.cluster_file.rename(layout.cached_cluster_file)
            change_address(made, "add", each.address)
        yield made
    finally:
        made.power_cut()


def change_address(site: CentralHosts, verb: str, address: str) -> None:
    subprocess.run(site.enter("ip", "address", verb, f"{address}/32", "dev", "lo"), check=True, timeout=5)


def switch_off(site: CentralHosts, name: str) -> None:
    site.stop_agent(name)
    for path in site.pids(name):
        site.kill_daemon(name, path)


def members(site: CentralHosts, on: str = "c1") -> dict[str, list[str]]:
    """Return the member addresses of each database, asserting that all members are up."""
    done = ask(site, "host", "list", "-o", "json", on=on)
    assert done.status == 0, done.err
    found = done.json["databases"]
    assert all((one["life"], one["why"]) == ("lives", "") for each in found.values() for one in each["members"]), (
        done.out
    )
    assert all(one["host"] for each in found.values() for one in each["members"]), done.out
    return {name: sorted(one["address"].split(":")[1] for one in each["members"]) for name, each in found.items()}


def on_all(*numbers: int) -> dict[str, list[str]]:
    return {database.short: sorted(map(address_of, numbers)) for database in Database}


def northd(site: CentralHosts, name: str) -> str:
    """Return the command line of a host's ovn-northd, which names the databases' members."""
    pid = site.pids(name)["run/ovn/ovn-northd.pid"]
    command = site.enter("cat", f"/proc/{pid}/cmdline")
    return subprocess.run(command, capture_output=True, text=True, timeout=5, check=False).stdout


def declare(site: CentralHosts, name: str, number: int) -> Done:
    spec = f"{{address: {address_of(number)}, roles: [central]}}"
    return ask(site, "apply", "-f", "-", given=f"{{kind: Host, name: {name}, spec: {spec}}}")


async def test_central_hosts_move_and_are_replaced(site: CentralHosts) -> None:
    site.start()
    await eventually(lambda: members(site) == on_all(1, 2, 3), within_s=30)
    before = {database: await site.cids(database) for database in Database}

    # c3 comes back with a new address that has not been declared yet.
    switch_off(site, "c3")
    change_address(site, "del", address_of(3))
    change_address(site, "add", address_of(13))
    site.start("c3")
    await eventually(lambda: site.events("c3", "host.without_address"), within_s=10)
    await eventually(lambda: declare(site, "c3", 13).status == 0, within_s=10)
    await eventually(lambda: members(site) == on_all(1, 2, 13), within_s=60)
    assert {database: await site.cids(database) for database in Database} == before
    await eventually(lambda: all(address_of(13) in northd(site, name) for name in ("c1", "c2", "c3")), within_s=20)

    # A running host is removed after its replacement has joined.
    change_address(site, "add", address_of(4))
    command = [*PROGRAM, "--server", f"unix:{site.layout('c1').api_socket}", "host", "replace", "c3", "c4"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as replacing:
        assert replacing.stderr is not None
        assert "run this on c4" in replacing.stderr.readline()
        join(site, "c4", 4, replacing.stderr.readline())
        out, err = replacing.communicate(timeout=120)
    assert replacing.returncode == 0, err
    assert "4 of 4 members are up, quorum is 3; after this step 3 of 3, quorum is 2" in out
    await eventually(lambda: members(site) == on_all(1, 2, 4), within_s=30)

    # A dead host is removed first.
    switch_off(site, "c2")
    done = eventually_sync(lambda: (one := ask(site, "host", "replace", "c2", "c5")).status == 0 and one, within_s=30)
    assert "2 of 3 members are up, quorum is 2; after this step 2 of 2, quorum is 2" in done.out
    change_address(site, "add", address_of(5))
    join(site, "c5", 5, done.out.splitlines()[-1])
    await eventually(lambda: members(site) == on_all(1, 4, 5), within_s=60)


async def test_leader_without_an_agent_is_removed_only_when_it_is_down(site: CentralHosts) -> None:
    site.start()
    await eventually(lambda: members(site) == on_all(1, 2, 3), within_s=30)
    name = await eventually(lambda: leader(site, Database.NB), within_s=10)
    staying = [number for number in (1, 2, 3) if host(number).name != name]
    remove = partial(ask, site, "host", "remove", name, on=host(staying[0]).name)
    await eventually(lambda: remove("--dry-run").status == 0, within_s=20, every_s=0.5)
    here, other = (host(number).name for number in staying)

    def without_role(verb: str, name: str) -> Done:
        spec = f"{{address: {site.cluster.host(name).address}, roles: [compute]}}"
        return ask(site, verb, "-f", "-", given=f"{{kind: Host, name: {name}, spec: {spec}}}", on=here)

    await eventually(lambda: "leaves nb: 3 of 3 members are up" in without_role("plan", name).err, within_s=20)
    site.stop_agent(name)
    await eventually(lambda: f"{name} is the leader" in remove("--dry-run").err, within_s=20, every_s=1)
    assert "or power it off" in remove().err
    assert "or power it off" in without_role("apply", name).err
    for path in site.pids(name):
        site.kill_daemon(name, path)
    await eventually(lambda: f"first bring back {name}" in without_role("apply", other).err, within_s=20)
    await eventually(lambda: remove().status == 0, within_s=20, every_s=0.5)
    await eventually(lambda: members(site, host(staying[0]).name) == on_all(*staying), within_s=20)


@pytest.mark.parametrize("size", [3, 5])
async def test_two_hosts_that_transfer_leadership_to_each_other_can_leave_together(
    site: CentralHosts, size: int
) -> None:
    site.start()
    await eventually(lambda: members(site) == on_all(*range(1, size + 1)), within_s=30)
    await eventually(lambda: ask(site, "get", "host", "c3").status == 0, within_s=10)
    leaving = await trading_pair(site, Database.NB)
    staying = [number for number in range(1, size + 1) if host(number).name not in leaving]
    here = host(staying[0]).name
    txn = Transaction("remove both at once, as `ovenbird db convert` does; these hosts can have no other role")
    for name in leaving:
        txn.delete("Object", where=[("kind", "==", "Host"), ("name", "==", name)])
    removed = json.dumps({site.cluster.host(name).address: int(time.time()) for name in leaving})
    txn.mutate("Cluster", "marks", "insert", {REMOVED_MARK: removed}, uuid=CLUSTER_UUID)
    socket = f"unix:{site.layout(here).database_run(Database.OVENBIRD)}.sock"
    async with Client(Database.OVENBIRD.value, [socket], leader_only=False) as client:
        await client.wait_connected(timeout_s=10)
        await client.transact(txn)
    await eventually(lambda: members(site, here) == on_all(*staying), within_s=40)


def join(site: CentralHosts, name: str, number: int, printed: str) -> None:
    """Do what `ovenbird join` does, and start the agent."""
    program, verb, word, option, roles = printed.split()
    assert (program, verb, option, roles) == ("ovenbird", "join", "--roles", "central")
    root = site.layout(name).root
    words = site.enter(sys.executable, "-c", JOIN, word, name, address_of(number), str(root))
    subprocess.run(words, check=True, timeout=30)
    site.start(name)
