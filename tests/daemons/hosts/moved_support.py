"""What `test_moved.py` shares with other tests."""

from tests.daemons.site import CentralHosts
from tests.interfaces.command import Done, ovenbird
from tests.waiting import eventually

from ovenbird.model.cluster import Database
from ovenbird.ovsdb import unixctl


def ask(site: CentralHosts, *words: str, given: str = "", on: str = "c1") -> Done:
    return ovenbird(*words, server=site.layout(on).api_socket, given=given)


async def leader(site: CentralHosts, database: Database, but: str = "") -> str:
    found = {each.name: await site.status(each.name, database) for each in site.cluster.hosts}
    return next((name for name, status in found.items() if status and status.is_leader and name != but), "")


async def trading_pair(site: CentralHosts, database: Database) -> set[str]:
    """Return two hosts that transfer a database's leadership to each other, one of which is the current leader.

    OVS 3.1 transfers to the first other member in its table. Newer versions choose randomly, so the pair is by chance.
    """
    led = [await eventually(lambda: leader(site, database), within_s=10)]
    while len(led) < 3 or (led[-1] != led[-3] and len(led) < 10):
        control = f"{site.layout(led[-1]).database_run(database)}.ctl"
        await unixctl(control, "cluster/failure-test", "transfer-leadership", timeout_s=5)
        led.append(await eventually(lambda: leader(site, database, but=led[-1]), within_s=10))
    return set(led[-2:])
