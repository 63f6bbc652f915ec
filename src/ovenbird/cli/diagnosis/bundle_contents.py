"""Collects the parts of a support bundle from this host's API, daemons, logs and system tools.

Each part has a time limit and a size limit. A part that cannot be collected is listed in the manifest and does not fail
the command.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ovenbird.agent.cluster_config import read_cluster_config
from ovenbird.cli.diagnosis import check
from ovenbird.cli.status import status
from ovenbird.client.client import Client, path_to
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client as DatabaseClient
from ovenbird.ovsdb import OvsdbError, Transaction, unixctl
from ovenbird.process.command import run
from ovenbird.process.system.keys import tls_of
from ovenbird.process.system.log_files import SYSTEMD, journalctl_command, log_files, read_tail

REQUEST_TIMEOUT_S = 15.0
LOG_BYTES = 2 * 1024 * 1024
"""Only this much of the end of each log is included."""
MAX_PART_BYTES = 16 * 1024 * 1024
"""Size limit for other parts. A larger API response is omitted, because truncated JSON cannot be parsed."""
MAX_CONCURRENT = 4
JOURNAL_LINES = 20000
REMOTE_LOGS_TIMEOUT_S = 300.0
"""Includes the time spent waiting for unresponsive hosts."""


@dataclass(frozen=True, slots=True)
class Part:
    """One file of the bundle."""

    name: str
    source: str
    """The command, request or path that the part comes from."""
    get: Callable[[], Awaitable[str]]


@dataclass(frozen=True, slots=True)
class CollectedPart:
    """A part's content, or the error that prevented collecting it."""

    name: str
    source: str
    text: str = ""
    error: str = ""


async def collect_parts(layout: Layout) -> list[CollectedPart]:
    """Collect all parts."""
    slots = asyncio.Semaphore(MAX_CONCURRENT)

    async def collect(part: Part) -> CollectedPart:
        async with slots:
            try:
                async with asyncio.timeout(2 * REQUEST_TIMEOUT_S):
                    text = await part.get()
            except (OvenbirdError, OvsdbError, OSError, TimeoutError) as error:
                return CollectedPart(part.name, part.source, error=str(error) or type(error).__name__)
        if len(text) > MAX_PART_BYTES:
            return CollectedPart(part.name, part.source, error=f"omitted: too large ({len(text)} characters)")
        return CollectedPart(part.name, part.source, text)

    parts = (*_api_parts(layout), *_databases(layout), *_files(layout), *_commands())
    return [*await asyncio.gather(*map(collect, parts)), *await _remote_logs(layout)]


def _api_parts(layout: Layout) -> Iterator[Part]:
    """Yield the parts that come from this host's API."""
    client = Client((layout.api_socket,))

    def ask(path: str, show: Callable[[Any], str], **query: str) -> Callable[[], Awaitable[str]]:
        return lambda: asyncio.to_thread(lambda: show(client.get(path, query=query, timeout_s=REQUEST_TIMEOUT_S)))

    def as_json(answer: Any) -> str:
        return json.dumps(answer, indent=1, ensure_ascii=False)

    yield Part("status.txt", "ovenbird status", ask("/v1/status", status.as_text))
    yield Part("check.txt", "ovenbird check", ask("/v1/check", check.as_text))
    for name in ("status", "check", "events", "hosts", "attachments", "gateways", "certificates", "objects"):
        yield Part(f"cluster/{name}.json", f"GET /v1/{name}", ask(path_to(name), as_json))
    yield Part("cluster/gateway-history.json", "GET /v1/gateways/history", ask("/v1/gateways/history", as_json))
    for kind in ("Host", "Cluster"):
        yield Part(f"cluster/{kind.lower()}.json", f"ovenbird get {kind}", ask("/v1/objects", as_json, kind=kind))
    yield Part("cluster/metrics.txt", "ovenbird metrics", ask("/metrics", lambda answer: str(answer["text"])))
    yield Part("cluster/facts.json", "the report of each host's agent", lambda: _facts(layout))


async def _facts(layout: Layout) -> str:
    """Return all host reports, read from any member of the Ovenbird database, which every host may do."""
    cluster = read_cluster_config(layout).cluster
    remotes, tls = cluster.remotes(Database.OVENBIRD), tls_of(cluster)
    txn = Transaction()
    txn.select("Node", columns=["name", "address", "boot_id", "heartbeat_s", "facts"])
    async with DatabaseClient(Database.OVENBIRD.value, remotes, tls=tls, leader_only=False) as client:
        await client.wait_connected(timeout_s=REQUEST_TIMEOUT_S)
        rows = (await client.transact(txn, timeout_s=REQUEST_TIMEOUT_S)).rows(0)
    reports = {row["name"]: {key: row[key] for key in ("address", "boot_id", "heartbeat_s")} for row in rows}
    for row in rows:
        reports[row["name"]]["facts"] = json.loads(row["facts"] or "{}")
    return json.dumps(reports, indent=1, ensure_ascii=False, sort_keys=True)


def _databases(layout: Layout) -> Iterator[Part]:
    """Yield the Raft and memory status of this host's database servers."""
    for database in Database:
        control = layout.database_run(database).with_name(f"{layout.database_run(database).name}.ctl")
        for command, *words in (("cluster/status", database.value), ("memory/show",)):

            async def asked(control: Path = control, command: str = command, words: list[str] = words) -> str:
                return await unixctl(control, command, *words, timeout_s=REQUEST_TIMEOUT_S)

            name = f"databases/{database.short}-{command.replace('/', '-')}.txt"
            yield Part(name, f"ovs-appctl -t {control} {' '.join((command, *words))}", asked)


def _files(layout: Layout) -> Iterator[Part]:
    """Yield the logs and the cluster configuration. Key and token files are never opened."""
    for path in (layout.cluster_file, layout.cached_cluster_file, layout.term_file):
        if path.exists():
            yield Part(f"host/{path.parent.name}-{path.name}", str(path), lambda path=path: _tail(path))  # type: ignore[misc]
    for path in log_files(layout):
        yield Part(f"logs/{path.name}", str(path), lambda path=path: _tail(path))  # type: ignore[misc]


async def _tail(path: Path) -> str:
    return await asyncio.to_thread(read_tail, path, LOG_BYTES)


async def _remote_logs(layout: Layout) -> list[CollectedPart]:
    """Return the most recent log lines of all other hosts."""
    source, client = "POST /v1/hosts/logs", Client((layout.api_socket,))
    try:
        answer = await asyncio.to_thread(client.post, "/v1/hosts/logs", {}, timeout_s=REMOTE_LOGS_TIMEOUT_S)
    except OvenbirdError as error:
        return [CollectedPart("hosts", source, error=str(error))]
    found = []
    for host, result in sorted(answer["hosts"].items()):
        found += [
            CollectedPart(f"hosts/{host}/{Path(name).name}", source, text) for name, text in result["logs"].items()
        ]
        found += [CollectedPart(f"hosts/{host}", source, error=result["why"])] if result["why"] else []
    return found


def _commands() -> Iterator[Part]:
    """Yield the output of system tools."""
    wanted = {
        "host/system.txt": ("uname -a", "cat /etc/os-release", "uptime", "free -m", "df -h"),
        "host/network.txt": ("ip -br link", "ip -br address", "ip route", "ip -6 route"),
        "host/versions.txt": ("ovs-vswitchd --version", "ovn-controller --version", "ovn-northd --version"),
        "host/switch.txt": ("ovs-vsctl --timeout=10 show", "ovs-appctl -T 10 upcall/show"),
        "host/flows.txt": ("ovs-ofctl dump-aggregate br-int", "ovs-appctl -T 10 dpctl/show"),
        "host/ipsec.txt": ("ip xfrm policy list", "ip xfrm state list nokeys", "cat /proc/net/xfrm_stat"),
        "host/tunnels.txt": tuple(
            f"ovs-appctl -T 10 {each}" for each in ("bfd/show", "tnl/ports/show -v", "tnl/neigh/show", "ovs/route/show")
        ),
    }
    if SYSTEMD.exists():
        wanted |= {
            "logs/journal.txt": (" ".join(journalctl_command(JOURNAL_LINES)),),
            "host/units.txt": ("systemctl --no-pager --all list-units ovenbird*",),
        }
    for name, commands in wanted.items():
        yield Part(name, "; ".join(commands), lambda commands=commands: _command_output(commands))  # type: ignore[misc]


async def _command_output(commands: tuple[str, ...]) -> str:
    """Return each command line followed by its output, or by its error if it fails."""
    found = []
    for command in commands:
        try:
            text = await run(*command.split(), timeout_s=REQUEST_TIMEOUT_S / 3, most_bytes=MAX_PART_BYTES // 4)
        except OvenbirdError as error:
            text = f"{error}\n"
        found.append(f"$ {command}\n{text}")
    return "\n".join(found)
