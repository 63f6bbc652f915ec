"""The keys of NB_Global.options that come from the cluster configuration: the BFD timers of the tunnels.

All other keys belong to ovn-northd or to operators, and must never be written.
"""

from __future__ import annotations

from ovenbird.model.cluster import Bfd
from ovenbird.ovsdb import Replica, Transaction

TABLE = "NB_Global"


def wanted_options(bfd: Bfd) -> dict[str, str]:
    """Return the keys that Ovenbird manages, with their values (ovn-nb(5), NB_Global, BFD)."""
    return {"bfd-min-rx": str(bfd.min_rx_ms), "bfd-min-tx": str(bfd.min_tx_ms), "bfd-mult": str(bfd.mult)}


def missing_options(replica: Replica, bfd: Bfd) -> dict[str, dict[str, str]]:
    """Return the options that differ, by row. If there is no row yet, ovn-northd creates it when it starts."""
    wanted = wanted_options(bfd)
    found = {}
    for uuid, row in replica.table(TABLE).items():
        if different := {key: value for key, value in wanted.items() if row["options"].get(key) != value}:
            found[uuid] = different
    return found


def write_options(txn: Transaction, options: dict[str, dict[str, str]]) -> None:
    """Add operations that write only these options."""
    for uuid, pairs in options.items():
        txn.mutate(TABLE, "options", "delete", frozenset(pairs), uuid=uuid)
        txn.mutate(TABLE, "options", "insert", pairs, uuid=uuid)
