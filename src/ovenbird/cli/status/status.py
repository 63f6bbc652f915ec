"""`ovenbird status`."""

import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import click

from ovenbird.cli.gateways.gateway import since
from ovenbird.cli.shell.api_client import patiently
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.operations import detail_text
from ovenbird.cli.shell.output import WIDE, ago, emit, label, say, table, wide_output_option, wrapped_table
from ovenbird.cli.shell.servers import Servers
from ovenbird.cli.status.pause import as_text as paused
from ovenbird.model.errors import Degraded, Down, Timeout, Unavailable
from ovenbird.model.problems import first_few

REQUEST_TIMEOUT_S = 6.0
EXIT = {"healthy": 0, "degraded": Degraded.exit_status, "down": Down.exit_status}
COLOURS = {"healthy": "green", "degraded": "yellow", "down": "red"}
MARKS = {"healthy": "ok", "degraded": "!", "down": "!!"}
ACTORS = {"ovn": "OVN", "ovenbird": "Ovenbird", "nobody": "neither"}
MAX_ROWS = 20
"""A longer table shows only the rows with problems, and at most this many."""
CLEAR = "\x1b[H\x1b[2J"

Status = Mapping[str, Any]


@click.command(epilog=example_list("ovenbird status", "ovenbird status -o json", "ovenbird status --watch"))
@click.option("--watch", is_flag=True, help="Refresh repeatedly until Ctrl-C.")
@click.option(
    "--interval",
    "interval_s",
    default=2.0,
    show_default=True,
    metavar="SECONDS",
    help="Time between refreshes with --watch.",
)
@click.option(
    "--wide",
    "is_wide",
    is_flag=True,
    help="Also show all rows of long tables, the evidence for each problem, and the tasks that Ovenbird does for OVN.",
)
@wide_output_option
@click.pass_context
def status(ctx: click.Context, watch: bool, interval_s: float, is_wide: bool, output: str) -> None:
    """Show the health of the cluster and what to do about problems.

    Prints the overall status (healthy, degraded or down), each problem with its impact and next steps, and then the
    databases, controller, chassis and routers. A component that cannot be queried is shown as unknown, which never
    makes the status down.

    Exits with 0 if healthy, 4 if degraded, 5 if down, and 69 if no server responds.
    """
    servers: Servers = ctx.obj
    if output == WIDE:
        is_wide, output = True, "table"
    while watch:
        _refresh(servers, output, is_wide=is_wide)
        time.sleep(max(0.2, interval_s))
    seen = patiently(partial(fetch_status, servers), REQUEST_TIMEOUT_S)
    emit(seen, output, lambda: as_text(seen, is_wide=is_wide))
    ctx.exit(EXIT[seen["verdict"]])


def fetch_status(servers: Servers, timeout_s: float) -> dict[str, Any]:
    """Return the status from the best-informed host.

    That is the active controller's host, which alone reports repaired drift, or else a host that is not partitioned.
    """
    best: dict[str, Any] | None = None
    for seen in servers.client().get_each("/v1/status", timeout_s=timeout_s):
        if seen["drift"] is not None and not seen["cut_off"]:
            return seen
        if best is None or (best["cut_off"] and not seen["cut_off"]):
            best = seen
    assert best is not None  # `get_each` raises if no server responded
    return best


def _refresh(servers: Servers, output: str, *, is_wide: bool) -> None:
    try:
        seen = patiently(partial(fetch_status, servers), REQUEST_TIMEOUT_S)
    except (Unavailable, Timeout) as error:
        say(f"status unavailable: {error.message} {error.evidence}")
        return
    if output == "table" and sys.stdout.isatty():
        click.echo(CLEAR, nl=False)
    emit(seen, output, lambda: as_text(seen, is_wide=is_wide))


def as_text(seen: Status, *, is_wide: bool = False) -> str:
    """Return the status as text."""
    parts = [
        *_head(seen, is_wide=is_wide),
        "",
        _databases(seen),
        "",
        *_central(seen),
        "",
        _chassis(seen, is_wide=is_wide),
    ]
    if seen["routers"] is None or seen["routers"]:
        parts += ["", _routers(seen, is_wide=is_wide)]
    if seen.get("warnings"):
        parts += ["", *(f"warning:     {text}" for text in seen["warnings"])]
    if seen["drift"]:
        parts += ["", *_drift(seen)]
    if is_wide:
        parts += ["", _tasks(seen)]
    return "\n".join(parts)


def _head(seen: Status, *, is_wide: bool) -> Iterator[str]:
    verdict = seen["verdict"]
    name = click.style(verdict.upper(), fg=COLOURS[verdict], bold=True)
    at = time.strftime("%H:%M:%S", time.localtime(seen["at_s"]))
    yield f"{name}  cluster {seen['cluster']}, as seen from {seen['observer']} at {at}"
    if impact := seen.get("impact"):
        yield f"  {click.style(impact, fg='red', bold=True)}"
    if pause := seen.get("pause"):
        yield f"  {click.style(paused(pause), fg='yellow')}; `ovenbird resume` ends it"
    for one in seen.get("operations", ()):
        if not one["stuck"]:  # a stuck one is listed as a problem
            yield f"  in progress: {one['title']} (operation {one['id']}): {detail_text(one) or 'starting'}"
    shown = seen["matters"] if is_wide else seen["matters"][:MAX_ROWS]
    yield from (line for issue in shown for line in _issue_lines(issue, is_wide=is_wide))
    if more := len(seen["matters"]) - len(shown):
        yield f"     and {more} more; --wide lists all"


def _issue_lines(issue: Mapping[str, Any], *, is_wide: bool) -> Iterator[str]:
    """Yield the lines for one problem: its title, impact and next steps."""
    yield f"  {_mark(issue)} {click.style(issue['title'], bold=True)}"
    yield from (f"       {text}" for text in issue["effects"])
    if is_wide:
        yield from (f"       {text}" for text in issue["signs"])
    yield from (f"     > {text}" for text in issue["steps"])


def _mark(found: Mapping[str, Any]) -> str:
    return click.style(MARKS[found["verdict"]].rjust(2), fg=COLOURS[found["verdict"]])


def _databases(seen: Status) -> str:
    rows = []
    for name, database in seen["databases"].items():
        members = [_member(member) for member in [*database["members"], *database.get("strangers", ())]]
        quorum = {True: "yes", False: "NO", None: "unknown"}[database["quorum"]]
        rows.append([name, database["leader"] or "unknown", database["term"], quorum, ", ".join(members)])
    return table(["database", "leader", "term", "quorum", "members"], rows)


def _member(member: Mapping[str, Any]) -> str:
    late = member.get("behind_s")
    return f"{member['host']} {label(member['state'])}{'' if late is None else f' ({late} s behind)'}"


def _central(seen: Status) -> Iterator[str]:
    northd, controller = seen["northd"], seen["controller"]
    yield f"northd:      {', '.join(_northd(one) for one in northd['hosts'])}"
    leader = {None: "unknown", "": "none"}.get(controller["leader"], controller["leader"])
    confirmed = _age(controller["confirmed_age_s"])
    if (autonomy := seen.get("autonomy")) and autonomy["gateways"]:
        works = {True: "yes", False: "NO", None: "unknown"}[autonomy["works_without_central"]]
        why = "; ".join(f"{one['name']}: {one['why']}" for one in autonomy["gateways"] if not one["works_alone"])
        if autonomy["works_without_central"] and autonomy.get("exceptions"):
            works, why = "partly", "`ovenbird check` lists the exceptions"
        yield f"gateways:    failover works without the central hosts: {works}{f' ({why})' if why else ''}"
    yield (
        f"controller:  {leader}, epoch {_known(controller['epoch'])}, last confirmed write {confirmed}; "
        f"revision declared {_known(controller['declared_revision'])}, in NB {_known(controller['nb_revision'])}"
    )
    if (ipsec := seen.get("ipsec", "off")) != "off":
        yield f"tunnels:     {'encrypted with IPsec' if ipsec == 'on' else f'IPsec is in the stage {ipsec}'}"
    if controller.get("taken"):
        yield f"takeover:    {controller['taken']}"
    if backups := seen.get("backups"):
        latest, off_site = (_backup(backups[key], seen["at_s"]) for key in ("latest", "off_site"))
        yield f"backups:     latest: {latest}; copied off site: {off_site}"


def _backup(backup: Mapping[str, Any] | None, now_s: float) -> str:
    return "none" if backup is None else f"made {ago(max(0, now_s - backup['made_s']))} on {backup['host']}"


def _northd(one: Mapping[str, Any]) -> str:
    why = f" ({one['why']})" if one["state"] == "unknown" and one["why"] else ""
    return f"{one['host']} {one['state']}{why}"


def _selected(rows: Sequence[Status], what: str, *, is_wide: bool) -> tuple[Sequence[Status], list[str]]:
    """Return the rows to show, and the summary line if some are left out."""
    if is_wide or len(rows) <= MAX_ROWS:
        return rows, []
    troubled = sorted((one for one in rows if one["verdict"] != "healthy"), key=lambda one: -EXIT[one["verdict"]])
    summary = f"{len(rows)} {what}, {len(troubled) or 'none'} with problems; --wide lists all"
    return troubled[:MAX_ROWS], [summary]


def _chassis(seen: Status, *, is_wide: bool) -> str:
    shown, summary = _selected(seen["chassis"], "chassis", is_wide=is_wide)
    dead = {reason["subject"] for reason in seen["reasons"] if reason["rule"] == "chassis.dead"}
    rows = [
        [
            one["name"],
            {True: "yes", False: "NO", None: "unknown"}[one["registered"]],
            _lag(one["nb_cfg_lag"]),
            _age(one["heartbeat_age_s"]),
            "UNREACHABLE from its peers" if one["name"] in dead else _bfd(one),
        ]
        for one in shown
    ]
    tables = [table(["chassis", "registered", "nb_cfg", "heartbeat", "bfd"], rows)] if rows else []
    return "\n".join(summary + tables) or "no chassis"


def _lag(lag: int | None) -> str:
    return "unknown" if lag is None else "current" if lag == 0 else f"{lag} behind"


def _bfd(one: Mapping[str, Any]) -> str:
    up, down = one["bfd_up"], one["bfd_down"]
    if not up and not down:
        return "-"
    return f"{len(up)} up" + (f", DOWN to {first_few(down)}" if down else "")


def _routers(seen: Status, *, is_wide: bool) -> str:
    if seen["routers"] is None:
        return "routers: unknown"
    shown, summary = _selected(seen["routers"], "routers", is_wide=is_wide)
    rows = []
    for router in shown:
        active = {None: "unknown", "": "NONE"}.get(router["active"], router["active"])
        if any(one["chassis"] == router["active"] and one.get("unfit") for one in router["gateways"]):
            active = f"{active} UNHEALTHY"
        standbys = [_gateway(one) for one in router["gateways"] if one["chassis"] != router["active"]]
        rows.append([router["name"], router.get("mode", ""), active, since(router, seen["at_s"]), ", ".join(standbys)])
    tables = [table(["router", "mode", "active gateway", "since", "standbys"], rows)] if rows else []
    return "\n".join(summary + tables)


def _drift(seen: Status) -> Iterator[str]:
    for one in seen["drift"]:
        yield f"drift:       repaired {_age(max(0.0, seen['at_s'] - one['at_s']))}: {one['detail']}"


def _tasks(seen: Status) -> str:
    """Return whether OVN or Ovenbird performs each version-dependent task."""
    tasks = seen.get("tasks")
    rows = [[one["what"], ACTORS[one["by"]], one["why"]] for one in tasks or ()]
    return wrapped_table(["task", "done by", "why not OVN"], rows) if rows else "OVN's capabilities are unknown"


def _gateway(one: Mapping[str, Any]) -> str:
    state = {True: "", False: " DOWN", None: " unknown"}[one["alive"]]
    if one["alive"] and one.get("fit", True) is None:
        state = " unknown"
    return f"{one['chassis']} ({one['priority']}){state}{' UNHEALTHY' if one.get('unfit') else ''}"


def _age(age_s: float | None) -> str:
    return "unknown" if age_s is None else f"{age_s:.0f} s ago"


def _known(value: Any) -> Any:
    return "unknown" if value is None else value
