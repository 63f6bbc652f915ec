"""The three daemons of a chassis host."""

import asyncio
import itertools
import logging
import os
import shutil
import time
from pathlib import Path

from ovenbird.install.programs import version_in
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.plan.capabilities import UpstreamFault
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.repairs import policy
from ovenbird.process.command import CommandFailed, run
from ovenbird.process.daemons import cpu_priority, daemon
from ovenbird.process.daemons import resources as allocator
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.system.keys import tls_of, tls_options

CONF_DB_REPLACED, CONF_DB_RESTORED = "conf_db.replaced", "conf_db.restored"
NOT_CONVERTED = "conf_db.not_converted"
VSWITCH_SCHEMA = "/usr/share/openvswitch/vswitch.ovsschema"
CPUS_COUNTED_AFTER_S = 10.0
REALTIME_THREADS = {
    Datapath.SYSTEM: frozenset({"monitor"}),
    Datapath.NETDEV: frozenset({"monitor", "ovs-vswitchd"}),
}
"""The threads of ovs-vswitchd that get real-time priority: the one that sends BFD and, with the userspace datapath, the
main thread, which forwards.

With the kernel datapath, the main thread would starve forwarding instead (ksoftirqd is an ordinary thread). Threads
whose load grows with workload traffic (handler, revalidator) or that never sleep (pmd) are excluded.
"""
MANAGERS = "--remote=db:Open_vSwitch,Open_vSwitch,manager_options"
"""Serves the `Manager` table, as ovs-ctl does. Nova and Neutron's metadata agent connect there."""
USERSPACE_ONLY = "--disable-system"
"""The ovs-vswitchd option that disables the kernel datapath.

The systemd unit omits it, because the operator's own bridges may use that datapath.
"""

_log = logging.getLogger(__name__)


def ovs_database(layout: Layout, datapath: Datapath = Datapath.SYSTEM) -> DaemonSpec:
    """Return the specification of the conf.db server. Its control socket has the name that ovs-appctl expects."""
    return DaemonSpec(
        name="ovsdb-server",
        argv=("ovsdb-server", str(layout.conf_db), f"--remote=punix:{layout.ovs_run / 'db.sock'}", MANAGERS),
        pidfile=layout.ovs_run / "ovsdb-server.pid",
        control=str(layout.ovs_run / "ovsdb-server.{pid}.ctl"),
        log=layout.ovs_log / "ovsdb-server.log",
        env=_environment(layout),
        if_hung=policy.HUNG_USERSPACE_DATABASE if datapath is Datapath.NETDEV else policy.HUNG,
    )


def vswitchd(layout: Layout, datapath: Datapath) -> DaemonSpec:
    """Return the specification of ovs-vswitchd."""
    options = (USERSPACE_ONLY,) if datapath is Datapath.NETDEV else ()
    return DaemonSpec(
        name="ovs-vswitchd",
        argv=("ovs-vswitchd", *options, layout.ovs_socket, "--mlockall"),
        pidfile=layout.ovs_run / "ovs-vswitchd.pid",
        control=str(layout.ovs_run / "ovs-vswitchd.{pid}.ctl"),
        log=layout.ovs_log / "ovs-vswitchd.log",
        env=_environment(layout),
        session_niceness=cpu_priority.SWITCH,
        realtime_threads=REALTIME_THREADS[datapath],
        if_hung=policy.HUNG_SWITCH,
    )


def ovn_controller(cluster: Cluster, layout: Layout, host: Host | None = None) -> DaemonSpec:
    """Return the specification of ovn-controller.

    A plain `exit` would delete the chassis and its tunnels; `exit --restart` keeps them. Stopping it needs no `host`.
    """
    is_gateway = host is not None and Role.GATEWAY in host.roles
    return DaemonSpec(
        name="ovn-controller",
        argv=("ovn-controller", *tls_options(cluster, host), layout.ovs_socket),
        pidfile=layout.ovn_run / "ovn-controller.pid",
        control=str(layout.ovn_run / "ovn-controller.{pid}.ctl"),
        log=layout.ovn_log / "ovn-controller.log",
        env={**_environment(layout), **allocator.environment()},
        exit_command=("exit", "--restart"),
        session_niceness=cpu_priority.GATEWAY if is_gateway else cpu_priority.DAEMON,
        if_hung=policy.HUNG_AND_BLOCKING if is_gateway else policy.HUNG,
    )


async def set_tls_keys(cluster: Cluster, host: Host, layout: Layout) -> None:
    """Configure the host's TLS keys, without a restart, for an ovn-controller that was started without any."""
    if tls := tls_of(cluster, host):
        files = map(str, (tls.private_key, tls.certificate, tls.ca_certificate))
        await run("ovs-vsctl", "--timeout=5", "--no-wait", f"--db={layout.ovs_socket}", "set-ssl", *files)


def _environment(layout: Layout) -> dict[str, str]:
    return {"OVS_RUNDIR": str(layout.ovs_run), "OVN_RUNDIR": str(layout.ovn_run)}


async def ensure_conf_db(layout: Layout) -> None:
    """Create conf.db, or convert it to the installed schema and keep a backup, as ovs-ctl does."""
    file = layout.conf_db.resolve()
    await _set_aside_if_damaged(file)
    if not file.exists() or file.stat().st_size == 0:  # a power loss can leave it empty
        file.parent.mkdir(parents=True, exist_ok=True)
        file.unlink(missing_ok=True)
        await run("ovsdb-tool", "create", str(file), VSWITCH_SCHEMA)
        return
    try:
        if (await run("ovsdb-tool", "needs-conversion", str(file), VSWITCH_SCHEMA)).strip() == "yes":
            version = (await run("ovsdb-tool", "db-version", str(file))).strip()
            shutil.copy2(file, f"{file}.backup{version}")
            await run("ovsdb-tool", "convert", str(file), VSWITCH_SCHEMA)
    except (OvenbirdError, OSError) as error:  # Open vSwitch also works with an older schema
        _log.warning(NOT_CONVERTED, extra={"error": str(error)})


async def _set_aside_if_damaged(file: Path) -> None:
    """Rename a file without a readable schema. ovsdb-server itself cuts off damage in later records."""
    try:
        if file.exists() and file.stat().st_size:
            await run("ovsdb-tool", "db-version", str(file))
    except CommandFailed as error:
        if error.status == 1:
            kept = file.rename(f"{file}.damaged")
            _log.error(CONF_DB_REPLACED, extra={"to": str(kept), "error": error.evidence})


async def restore_files(layout: Layout) -> None:
    """Have the running server create its file and its socket again, if they were deleted. Raises `OvsdbError`."""
    server, socket = ovs_database(layout), layout.ovs_run / "db.sock"
    if not layout.conf_db.exists():
        await daemon.appctl(server, "ovsdb-server/compact")
        _log.warning(CONF_DB_RESTORED, extra={"file": str(layout.conf_db)})
    if not socket.exists():
        # Removing the old remote would disconnect ovs-vswitchd, so add one with a new spelling of the same path.
        remotes = (await daemon.appctl(server, "ovsdb-server/list-remotes")).split()
        spellings = (f"punix:{socket.parent}{'/' * slashes}{socket.name}" for slashes in itertools.count(1))
        await daemon.appctl(server, "ovsdb-server/add-remote", next(name for name in spellings if name not in remotes))
        _log.warning(CONF_DB_RESTORED, extra={"file": str(socket)})


async def wait_until_cpus_are_counted(datapath: Datapath) -> None:
    """Wait for an uptime at which ovs-vswitchd counts the CPUs. Earlier, a small host would get no handler thread."""
    early_s = CPUS_COUNTED_AFTER_S - time.monotonic()
    if early_s > 0 and datapath is Datapath.SYSTEM and (os.cpu_count() or 1) <= 2:
        version = version_in(await run("ovs-vswitchd", "--version", timeout_s=CPUS_COUNTED_AFTER_S))
        if UpstreamFault.NO_EARLY_HANDLERS.first_in([version]):
            await asyncio.sleep(early_s)
