"""Takes over a host from a build before version 0.2.0, once. This version does not work beside such a build.

`controller.store.migration` does the same for the Ovenbird database.
"""

import json
from contextlib import suppress

from ovenbird.agent.clients import agent_client
from ovenbird.controller.store.too_old import running_too_old
from ovenbird.host.switch.underlay import read_underlay
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.model.versions import too_old_error
from ovenbird.ovsdb import OvsdbError
from ovenbird.process.atomic_file import PRIVATE, write_atomically

CONNECT_S = 2.0


async def migrate(cluster: Cluster, host: Host, layout: Layout) -> None:
    """Migrate this host's files. Raises Refused, before any change, if a host still runs such a build."""
    if layout.migrated_flag.exists():
        return
    with suppress(OvsdbError):  # the databases may need this agent to start; their migration checks again
        async with agent_client(cluster, host, Database.OVENBIRD) as client:
            await client.wait_connected(timeout_s=CONNECT_S)
            if names := await running_too_old(client, host.name):
                raise too_old_error(names)
    database = layout.database_file(Database.OVENBIRD)
    archives = database.parent.glob(f"{database.name}.former-*")
    for path in (layout.cached_cluster_file, layout.left_cluster_file, layout.former_cluster_file, *archives):
        with suppress(OSError):  # they may have BGP passwords, and were readable by all users
            path.chmod(PRIVATE)
    with suppress(OSError):  # a full disk must not prevent the start
        _record_last_move(layout)
        write_atomically(layout.migrated_flag, "")


def _record_last_move(layout: Layout) -> None:
    """Early builds recorded the move of the host's addresses to a bridge only in `underlay.json`."""
    known = read_underlay(layout.state_dir / "underlay.json")
    if known is not None and known.home != known.interface and not layout.last_move_file(known.interface).exists():
        write_atomically(layout.last_move_file(known.interface), json.dumps({"bridge": known.home}))
