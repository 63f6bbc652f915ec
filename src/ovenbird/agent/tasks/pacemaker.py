"""Configures Corosync and Pacemaker on the central hosts of an active-backup cluster."""

import asyncio
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from ovenbird.central.active_backup.tier import ActiveBackupTier
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import Refused, Unavailable
from ovenbird.model.reports.facts import PENDING
from ovenbird.model.reports.heartbeat import is_reporting
from ovenbird.pacemaker.cib import apply_resources, lift_removal_ban
from ovenbird.pacemaker.host import CONF, configure_host, is_externally_managed, read_conf, remove_node
from ovenbird.pacemaker.shared import SharedSecrets, read_shared
from ovenbird.pacemaker.status import own_addresses, query_pacemaker
from ovenbird.pki.certificate_renewal import fetch_corosync_secrets
from ovenbird.plan.pacemaker.corosync import awaited_hosts
from ovenbird.plan.pacemaker.external import check_external_pacemaker
from ovenbird.plan.pacemaker.report import PacemakerReport
from ovenbird.plan.pacemaker.site import Site, site_on
from ovenbird.process.command import run
from ovenbird.process.task_health import task_health
from ovenbird.process.tasks import in_detached_thread
from ovenbird.process.waiting import async_attempts

if TYPE_CHECKING:
    from ovenbird.controller.store.records import NodeRecord

STARTUP_TIMEOUT_S = 30.0
POLL_S = 0.5


async def set_up(
    cluster: Cluster, host: Host, tier: ActiveBackupTier, nodes: Callable[[], Iterable[NodeRecord]]
) -> None:
    """Make this host's Corosync and Pacemaker match the cluster configuration. Idempotent."""
    site = site_on(cluster, await own_addresses())
    if is_externally_managed():
        check_external_pacemaker(site, await _first_report(host), CONF.read_text(errors="replace"))
        tier.is_corosync_pending = False
        await apply_resources(site, alone=False)
        await lift_removal_ban(host.name)
        return
    shared = read_shared() or await _fetch_shared(cluster, host)
    if shared is None:
        hint = f"run `ovenbird host add {host.name}` on another central host, then `ovenbird join TOKEN` on this one"
        raise Refused("this host does not have the cluster's Corosync key", code="no_key", subject=host.name, hint=hint)
    if site.uses_witness and shared.witness != site.witness:  # another central host has registered the witness
        shared = SharedSecrets.from_json(
            await in_detached_thread(fetch_corosync_secrets, cluster, host, Path(cluster.tls))
        )
        if shared.witness != site.witness:
            raise Unavailable("no central host has a certificate for the witness yet", subject=site.witness)
    await _wait_for_new_hosts(site, host, nodes)
    await configure_host(site, shared)
    tier.is_corosync_pending = False
    await apply_resources(site, alone=True)
    await lift_removal_ban(host.name)
    for line in (await run("crm_node", "--list")).splitlines():
        if (name := line.split()[1]) not in site.hosts:
            await remove_node(name)


async def _wait_for_new_hosts(site: Site, host: Host, nodes: Callable[[], Iterable[NodeRecord]]) -> None:
    """Keep Corosync's previous node list, and with it the quorum, until the new list has a quorum too."""
    conf = read_conf()
    if not (new := awaited_hosts(site, conf, {host.name})):
        return
    with task_health.step(f"Corosync to start on {' or '.join(new)}"):
        while True:
            report = await query_pacemaker()
            running = {host.name, *(report.online if report else ()), *(one.name for one in nodes() if _is_ready(one))}
            if not awaited_hosts(site, conf, running):
                return
            await asyncio.sleep(POLL_S)


def _is_ready(node: NodeRecord) -> bool:
    """Whether a central host reports that it runs Corosync."""
    return bool(node.facts.databases) and node.facts.corosync != PENDING and is_reporting(node.age_s(time.time()))


async def _first_report(host: Host) -> PacemakerReport:
    """Return the state of an externally managed Pacemaker, which may still be starting. Raises `Unavailable`."""
    async for _ in async_attempts(STARTUP_TIMEOUT_S, POLL_S):
        if (report := await query_pacemaker()) is not None:
            return report
    raise Unavailable("Pacemaker is not responding", subject=host.name, hint="run `systemctl status pacemaker`")


async def _fetch_shared(cluster: Cluster, host: Host) -> SharedSecrets | None:
    """Fetch the shared Corosync settings, for a host that gets the central role after it has joined."""
    if cluster.centrals == (host,):
        return None
    response = await in_detached_thread(fetch_corosync_secrets, cluster, host, Path(cluster.tls))
    return SharedSecrets.from_json(response) if response.get("key") else None
