"""Tells Corosync and Pacemaker of the central hosts of a cluster with active-backup databases, and what to run."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import Refused, Unavailable
from ovenbird.pacemaker.cib import settle
from ovenbird.pacemaker.host import CONF, bring, forget, is_others
from ovenbird.pacemaker.look import look, own_addresses
from ovenbird.pacemaker.shared import Shared, read_shared
from ovenbird.pki.renewal import of_corosync
from ovenbird.plan.pacemaker.report import PacemakerReport
from ovenbird.plan.pacemaker.site import site_on
from ovenbird.plan.pacemaker.theirs import check_theirs
from ovenbird.process.command import run

STARTS_S = 30.0
POLL_S = 0.5


async def set_up(cluster: Cluster, host: Host) -> None:
    """Bring this host to what the description says; where it is so, nothing is done."""
    site = site_on(cluster, await own_addresses())
    if is_others():
        check_theirs(site, await _first_report(host), CONF.read_text("utf-8"))
        await settle(site, alone=False)
        return
    shared = read_shared() or await _given(cluster, host)
    if shared is None:
        hint = f"`ovenbird host add {host.name}` on another central host, then `ovenbird join TOKEN` here"
        raise Refused("this host has no key of the others' Corosync", code="no_key", subject=host.name, hint=hint)
    if site.asks_witness and shared.witness != site.witness:  # another central host has taken it in
        shared = Shared.from_json(await asyncio.to_thread(of_corosync, cluster, host, Path(cluster.tls)))
        if shared.witness != site.witness:
            raise Unavailable("no central host can prove itself to the witness yet", subject=site.witness)
    await bring(site, shared)
    await settle(site, alone=True)
    for line in (await run("crm_node", "--list")).splitlines():
        if (name := line.split()[1]) not in site.hosts:
            await forget(name)


async def _first_report(host: Host) -> PacemakerReport:
    """Return how a Pacemaker of others is, which at boot starts beside this agent. Raises `Unavailable`."""
    deadline_s = time.monotonic() + STARTS_S
    while (report := await look()) is None:
        if time.monotonic() > deadline_s:
            raise Unavailable("Pacemaker does not answer", subject=host.name, hint="`systemctl status pacemaker`")
        await asyncio.sleep(POLL_S)
    return report


async def _given(cluster: Cluster, host: Host) -> Shared | None:
    """Return what the other central hosts share, for one that gets this role later than by joining."""
    if cluster.centrals == (host,):
        return None
    told = await asyncio.to_thread(of_corosync, cluster, host, Path(cluster.tls))
    return Shared.from_json(told) if told.get("key") else None
