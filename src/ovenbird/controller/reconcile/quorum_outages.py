"""Logs an outage of the Ovenbird database once it is over, with the central hosts that were down meanwhile.

No event can be stored during one, so each central host that stays up takes notes, and the first to finish writes them.
"""

import asyncio
import time
from contextlib import suppress
from functools import partial

from ovenbird.controller.store import event_log
from ovenbird.controller.store.store import Store
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.cluster import Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.records.marks import LOGGED_STATE_MARK
from ovenbird.ovsdb import Transaction
from ovenbird.plan.status.events import read_reported_state
from ovenbird.plan.status.quorum_outage import QUORUM_BACK, Outage, outage_events
from ovenbird.process.system.tcp import host_answers

POLL_S = 1.0


async def log_quorum_outages(store: Store) -> None:
    """Run until cancelled."""
    while True:
        while not store.synced:
            await asyncio.sleep(POLL_S)
        while store.synced:
            await asyncio.sleep(POLL_S)
        with suppress(OvenbirdError):
            await store.write(partial(_propose, store, await _watch(store)))


async def _watch(store: Store) -> Outage:
    began_ms, silent = _now_ms(), dict[str, tuple[int, int]]()
    others = [host for host in store.cluster.centrals if host.name != store.events.node]
    while not store.synced:
        at_ms = _now_ms()
        for host, is_up in zip(others, await asyncio.gather(*map(_answers, others)), strict=True):
            if not is_up:
                silent[host.name] = silent.get(host.name, (at_ms,))[0], _now_ms()
        await asyncio.sleep(POLL_S)
    is_back = dict(zip((host.name for host in others), await asyncio.gather(*map(_answers, others)), strict=True))
    return Outage(began_ms, _now_ms(), {host: span for host, span in silent.items() if is_back[host]})


async def _answers(host: Host) -> bool:
    return await host_answers(host.address, Database.OVENBIRD.client_port, timeout_s=POLL_S)


def _propose(store: Store, outage: Outage) -> Proposal[None]:
    state = store.state
    troubles = read_reported_state(state.marks.get(LOGGED_STATE_MARK, "")).troubles
    found = outage_events(
        outage, store.events.node, [(each.at_ms, each.kind) for each in state.events], troubles.keys()
    )
    if not found:
        return Proposal(None, None)
    txn = Transaction("an outage of the databases")
    txn.wait(event_log.TABLE, where=[("kind", "==", QUORUM_BACK), ("at_ms", ">", outage.began_ms)])
    events = [event_log.system_event(one.kind, one.subject, one.text, store.events.node, at) for at, one in found]
    event_log.append(txn, events, state.events)
    return Proposal(
        None, txn, lambda: any(each.kind == QUORUM_BACK and each.at_ms > outage.began_ms for each in store.state.events)
    )


def _now_ms() -> int:
    return int(1000 * time.time())
