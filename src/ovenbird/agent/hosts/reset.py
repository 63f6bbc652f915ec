"""Finds out what a machine with a cluster's keys is, and resets it so that it can join as a new host.

A reset changes only this machine. It must never write to the cluster, because the original may be running there.
"""

import os
import shutil
import signal
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ovenbird.agent.hosts.removal import stop_forwarding
from ovenbird.agent.identity import agent_lock, find_host, has_address, is_agent_running, node_name
from ovenbird.central.databases.firewall import open_ports
from ovenbird.central.retiring import abandon_databases, database_files
from ovenbird.host.chassis.withdrawal import revert_pending_moves
from ovenbird.host.switch.underlay import read_underlay
from ovenbird.install import service
from ovenbird.install.join import known_cluster
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import Refused, Timeout
from ovenbird.model.layout import Layout
from ovenbird.model.records.membership import Standing
from ovenbird.pki.key_files import CA_KEY, delete_ca_key
from ovenbird.pki.membership import ask_membership
from ovenbird.plan.chassis.membership import Condition, Reset, condition_of, plan_reset
from ovenbird.process.atomic_file import dated_path, make_directory, rename, sync
from ovenbird.process.system.addresses import is_local
from ovenbird.process.waiting import attempts

STOP_S = 30.0
POLL_S = 0.1
RESET_HINT = "run `ovenbird host reset` on this machine, then `ovenbird join TOKEN`; the cluster is not affected"


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine:
    """A machine, the host that its files describe, and what that host's cluster says about it."""

    cluster: Cluster
    host: Host
    standing: Standing
    has_address: bool

    @property
    def condition(self) -> Condition:
        """What this machine is."""
        return condition_of(self.standing, has_address=self.has_address)

    def describe(self) -> str:
        """Return the condition as a sentence."""
        host, cluster = self.host.name, f"cluster {self.cluster.name}"
        if not self.has_address:
            return f"this machine has the keys of {host} but not its address {self.host.address}: it may be a copy"
        return {
            Condition.REMOVED: f"this installation of {host} is no longer a member of {cluster}",
            Condition.COPY: f"two machines are running as {host}: one is a copy of the other",
            Condition.OTHER_CA: f"{host} does not trust the current CA of the central hosts of {cluster}",
            Condition.MEMBER: f"{host} is a member of {cluster}",
            Condition.UNKNOWN: f"no central host of {cluster} has said whether {host} is still a member",
        }[self.condition]


async def inspect_machine(cluster: Cluster, layout: Layout, more_addresses: Iterable[str] = ()) -> Machine:
    """Ask the known central hosts, and those at `more_addresses`, about this machine's installation."""
    host = find_host(cluster, node_name(layout))
    standing = Standing.REMOVED
    if not layout.leaving_flag.exists():
        addresses = [*(each.address for each in cluster.centrals), *more_addresses]
        standing = (await ask_membership(addresses, layout.keys, cluster.uuid)).standing
    return Machine(cluster=cluster, host=host, standing=standing, has_address=has_address(host, layout))


async def refuse_stray(cluster: Cluster, layout: Layout, more_addresses: Iterable[str] = ()) -> None:
    """Raise Refused if this machine is a copy of a host, or a host that was removed."""
    machine = await inspect_machine(cluster, layout, more_addresses)
    if machine.condition in (Condition.COPY, Condition.REMOVED):
        code = "copied_host" if machine.condition is Condition.COPY else "host_left"
        hint = f"if this is the copy, {RESET_HINT}" if machine.condition is Condition.COPY else RESET_HINT
        raise Refused(machine.describe(), code=code, subject=machine.host.name, hint=hint)


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """What a reset did, or would do."""

    machine: Machine | None
    """None if this machine had already left its cluster, or was never in one."""
    plan: Reset
    databases: Sequence[Path]
    """Archived where they are."""
    files: Sequence[Path]
    """Moved to `archive`."""
    archive: Path


async def reset(layout: Layout, *, dry_run: bool, force: bool) -> Outcome:
    """Reset this machine. Raises Refused if it is, or may be, a current member. It is safe to repeat."""
    cluster = known_cluster(layout)
    machine = await inspect_machine(cluster, layout) if cluster is not None else None
    plan = _checked_plan(machine, layout, force=force) if machine is not None else Reset()
    outcome = Outcome(
        machine=machine,
        plan=plan,
        databases=database_files(layout),
        files=[file for file in _identity_files(layout, plan) if file.exists()],
        archive=dated_path(layout.state_dir / "reset"),
    )
    if not dry_run and (outcome.databases or outcome.files):
        _stop_agent(layout)
        with agent_lock(layout.agent_pidfile):
            await _carry_out(outcome, layout)
    return outcome


def _checked_plan(machine: Machine, layout: Layout, *, force: bool) -> Reset:
    name, agent_runs = machine.host.name, is_agent_running(layout.agent_pidfile)
    plan = plan_reset(machine.standing, has_address=machine.has_address, agent_runs=agent_runs, force=force)
    if not plan.refusal:
        return plan
    if plan.refusal == "is_member":
        hint = (
            f"run `ovenbird host remove {name}` on a central host first; only if that is impossible, run "
            "`systemctl stop ovenbird` and repeat this command with --force"
        )
    else:
        addresses = ", ".join(each.address for each in machine.cluster.centrals)
        hint = f"check that {addresses} can be reached; if the cluster is lost or this is a copy, add --force"
    raise Refused(f"{machine.describe()}; nothing was changed", code=plan.refusal, subject=name, hint=hint)


def _identity_files(layout: Layout, plan: Reset) -> list[Path]:
    """Return the files that tie this machine to its cluster.

    The records of attached workloads stay, so that the next cluster can adopt them.
    """
    files = [layout.keys, layout.node_file, layout.bootstrap_flag, layout.monitor_token]
    files += [layout.access_file(is_active_backup=mode) for mode in (False, True)]
    files += [layout.cluster_uuid_file, layout.leaving_flag]
    if plan.stops_forwarding:
        files += [layout.southbound_cluster, layout.routed_networks, layout.next_hops]
        files += [layout.southbound_copy_file, layout.southbound_copy_served]
    underlay = layout.state_dir / "underlay.json"
    moved = read_underlay(underlay)
    if plan.stops_forwarding and moved and not any(is_local(each.partition("/")[0]) for each in moved.addresses):
        files += [underlay, *layout.state_dir.glob("moved-*.json")]  # they describe the original's addresses
    return [*files, layout.left_cluster_file, layout.cached_cluster_file]


async def _carry_out(outcome: Outcome, layout: Layout) -> None:
    machine = outcome.machine
    cluster = machine.cluster if machine else Cluster(name="", hosts=())
    host = machine.host if machine else Host(name="", address="127.0.0.1", roles=frozenset())
    if outcome.plan.deletes_ca_key:
        delete_ca_key(layout.keys)
    await revert_pending_moves(layout)
    if outcome.plan.stops_forwarding:
        await stop_forwarding(cluster, layout)
    await abandon_databases(cluster, host, layout)
    await open_ports()
    make_directory(outcome.archive)
    outcome.archive.chmod(0o700)
    if layout.cached_cluster_file.exists():  # from here on, the agent cannot start with some files missing
        rename(layout.cached_cluster_file, layout.left_cluster_file)
    for file in outcome.files:
        if file.exists() and file != layout.left_cluster_file:
            _move(file, outcome.archive / file.name)
    if layout.left_cluster_file.exists():
        rename(layout.left_cluster_file, outcome.archive / layout.cached_cluster_file.name)


def _move(old: Path, new: Path) -> None:
    """Move a file or a directory, which copies it if /etc and /var are different file systems."""
    shutil.move(old, new)
    for path in (*new.rglob("*"), new, new.parent, old.parent):
        if not path.is_symlink():
            sync(path)


def keeps_ca_key(outcome: Outcome, layout: Layout) -> bool:
    """Whether the archive has, or would have, a CA key."""
    places = (layout.keys, outcome.archive / layout.keys.name)
    return not outcome.plan.deletes_ca_key and any((place / CA_KEY).exists() for place in places)


def _stop_agent(layout: Layout) -> None:
    """Stop the agent, whether systemd or something else has started it. Raises Timeout."""
    service.stop()
    if is_agent_running(layout.agent_pidfile):
        with suppress(OSError, ValueError):
            os.kill(int(layout.agent_pidfile.read_text("ascii")), signal.SIGTERM)
    if all(is_agent_running(layout.agent_pidfile) for _ in attempts(STOP_S, POLL_S)):
        hint = "stop it with the supervisor that runs it, then repeat the command"
        raise Timeout(f"the agent is still running after {STOP_S:g} s; nothing was changed", hint=hint)
