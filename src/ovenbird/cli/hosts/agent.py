"""`ovenbird agent`: runs this host's agent in the foreground until it is stopped."""

from pathlib import Path
lazy import asyncio
lazy import faulthandler
lazy import logging
lazy import os

import click

from ovenbird.process.waiting import progress_display
lazy from ovenbird.agent.cluster_config import read_cluster_config
lazy from ovenbird.agent.hosts.removal import leave
lazy from ovenbird.agent.identity import agent_lock, find_host, node_name
lazy from ovenbird.agent.main import Agent, ExitReason
lazy from ovenbird.agent.runtime import CoalescingLoop, StopSignals, run_with_watchdog, start_logging
lazy from ovenbird.model.layout import Layout
lazy from ovenbird.process.daemons import cpu_priority
lazy from ovenbird.process.daemons.pidfd import require_pidfd

UMASK = 0o022
"""Only root may write to the files of the agent and its daemons, whatever umask the agent inherits."""


@click.command()
@click.option(
    "--cluster",
    "cluster_file",
    type=click.Path(path_type=Path),
    help="Cluster configuration file.  [default: /etc/ovenbird/cluster.yaml]",
)
@click.option("--node", default="", help="Name of this host.  [default: /etc/ovenbird/node, else the hostname]")
@click.option(
    "--root", type=click.Path(path_type=Path), default=Path("/"), hidden=True, help="Directory to use in place of /."
)
@click.option("--verbose", is_flag=True, help="Log more detail.")
def agent(cluster_file: Path | None, node: str, root: Path, verbose: bool) -> None:
    """Run this host's agent in the foreground.

    The agent starts or adopts the daemons for the host's roles, and supervises them. They keep running when the agent
    stops. Normally systemd runs this command as ovenbird.service.
    """
    cpu_priority.set_session_niceness(os.getpid(), cpu_priority.AGENT)  # before the slow imports

    require_pidfd()
    faulthandler.enable()  # prints a traceback when systemd's watchdog kills a hung agent
    os.umask(os.umask(UMASK) | UMASK)
    layout = Layout(root)
    if cluster_file == layout.cluster_file:  # naming the default must not override the declared configuration
        cluster_file = None
    config = read_cluster_config(layout, cluster_file)
    name = node_name(layout, node)
    find_host(config.cluster, name)
    progress_display.set(None)
    start_logging(name, verbose=verbose)
    for warning in config.warnings:
        logging.getLogger(__name__).warning("cluster_file.warning", extra={"problem": warning.render()})

    def run_once(signals: StopSignals) -> ExitReason:
        host = find_host(config.cluster, name)
        with asyncio.Runner(loop_factory=CoalescingLoop if host.is_compute_only else None) as runner:
            ended = signals.event(runner.get_loop())
            return runner.run(run_with_watchdog(Agent(config.cluster, host, layout).run(ended)))

    with agent_lock(layout.agent_pidfile):
        with StopSignals() as signals:
            while (reason := run_once(signals)) is ExitReason.CONFIG_CHANGED and not signals.has_received:
                config = read_cluster_config(layout, cluster_file)
        if reason in (ExitReason.HOST_REMOVED, ExitReason.INSTALLATION_REMOVED) and not signals.has_received:
            config = read_cluster_config(layout, cluster_file)  # with the changes that were applied in place
            host, deletes_rows = find_host(config.cluster, name), reason is ExitReason.HOST_REMOVED
            asyncio.run(run_with_watchdog(leave(config.cluster, host, layout, deletes_rows=deletes_rows)))
