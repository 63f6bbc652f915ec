"""`ovenbird upgrade plan|status|host`."""

import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

import click

from ovenbird.cli.shell.completion import complete_kind
from ovenbird.cli.shell.operations import run_operation
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, say, table
from ovenbird.cli.shell.servers import Servers
from ovenbird.cli.status.wait import finish, wait_until
from ovenbird.client.client import path_to
from ovenbird.model.errors import OvenbirdError, Timeout, Unavailable, UserError
from ovenbird.model.problems import first_few
from ovenbird.process.waiting import attempts, retry

BOOT_S = 30.0
POLL_S = 1.0
NAMES = {"ovenbird": "Ovenbird", "ovn": "OVN", "ovs": "Open vSwitch"}
NEXT = {
    "ready": "upgrade its packages (`ovenbird docs upgrade`), then reboot it",
    "half": "its packages are partly upgraded: run `dpkg --configure -a`, repeat the package upgrade, then reboot it",
    "reboot": "its packages are upgraded: reboot it",
    "away": "its agent is not reporting: the host is upgrading its packages or rebooting",
    "returning": "it has rebooted, and returns to service once all its daemons are healthy",
}


@click.group()
def upgrade() -> None:
    """Plan and run a rolling upgrade of the hosts."""


@upgrade.command(epilog="Example: ovenbird upgrade plan")
@output_option
@click.pass_obj
def plan(servers: Servers, output: str) -> None:
    """Show the upgrade order, each host's impact and any blockers."""
    seen = _view(servers)
    emit(seen, output, lambda: "\n".join(as_plan(seen)))


@upgrade.command(epilog="Example: ovenbird upgrade status")
@output_option
@click.pass_obj
def status(servers: Servers, output: str) -> None:
    """Show each host's versions and the next upgrade step.

    Hosts are listed in upgrade order. They are upgraded one at a time, while traffic and changes continue. The database
    schemas are upgraded after the last host.
    """
    seen = _view(servers)
    emit(seen, output, lambda: as_text(seen))


@upgrade.command(epilog="Example: ovenbird upgrade host h1")
@click.argument("name", type=WORD, shell_complete=complete_kind("Host"))
@click.option("--dry-run", is_flag=True, help="Check whether the upgrade can start without changing anything.")
@click.option("--again", is_flag=True, help="Start a new upgrade even if NAME was upgraded within the last hour.")
@click.option("--force", is_flag=True, help="Allow an OVN release to which a rolling upgrade is untested.")
@click.option("--abort", is_flag=True, help="Abort the upgrade and return NAME to service as it is.")
@click.option(
    "--timeout",
    "timeout_s",
    default=600.0,
    show_default=True,
    metavar="SECONDS",
    help="Time limit for the host to return to service.",
)
@output_option
@click.pass_context
def host(ctx: click.Context, /, name: str, timeout_s: float, output: str, **options: bool) -> None:
    """Prepare host NAME for its upgrade, or wait for its return.

    Run this before you upgrade the host's packages. It moves the host's routers and database leadership to other hosts.
    If the cluster cannot spare the host, the command is refused and lists all blockers.

    Run it again after the reboot to wait until the host is back in service and the cluster is healthy. The host returns
    to service automatically; the command only waits. At any other stage, it prints the next step.
    """
    servers: Servers = ctx.obj
    if options.pop("abort"):
        if any(options.values()):
            raise UserError(
                "--abort cannot be combined with other options", code="usage", hint="omit the other options"
            )
        answer = servers.client().delete(path_to("upgrade", "hosts", name))
        words = f"{name} is back in service" if answer["called_off"] else f"{name} was not being upgraded"
        return emit(answer, output, lambda: words)
    deadline_s = time.monotonic() + timeout_s
    answer = _advance(servers, name, **options)
    if answer["stage"] in ("ready", "half", "reboot") or options["dry_run"]:
        return emit(answer, output, lambda: as_next(answer))
    if answer["stage"] != "done":
        say(f"{name}: {NEXT[answer['stage']]}")
        _await_done(servers, name, deadline_s)
    seen, error = wait_until(servers, "healthy", max(0.0, deadline_s - time.monotonic()))
    next_host = _view(servers)["next"]
    result = answer | {"stage": "done", "verdict": seen["verdict"], "next": next_host}
    text = f"{name} is back in service, and the cluster is {seen['verdict']}"
    finish(ctx, result, output, f"{text}\nnext: `ovenbird upgrade host {next_host}`" if next_host else text, error)


def _view(servers: Servers) -> dict[str, Any]:
    seen: dict[str, Any] = servers.client().get("/v1/upgrade")
    for warning in seen["warnings"]:
        say(f"warning: {warning}")
    return seen


def _advance(servers: Servers, name: str, **options: bool) -> dict[str, Any]:
    """Request the next step, with retries: just after a boot, the local API is not up yet."""
    body = {"host": name, **options}
    return retry(
        lambda: run_operation(servers.client(), "/v1/upgrade/hosts", body, until=lambda now: "stage" in now["result"]),
        Unavailable,
        BOOT_S,
        POLL_S,
    )


def _await_done(servers: Servers, name: str, deadline_s: float) -> None:
    stage = ""
    for _ in attempts(deadline_s - time.monotonic(), POLL_S, strict=True):
        with suppress(OvenbirdError):
            now = servers.client().get("/v1/upgrade")["under_way"]
            if now is None or now["host"] != name or now["stage"] == "done":
                return
            stage = now["stage"]
    raise Timeout(
        f"{name} is not back in service yet",
        subject=name,
        evidence=NEXT.get(stage, ""),
        hint=f"run the command again to keep waiting, and check `systemctl status ovenbird` on {name}",
    )


def as_next(answer: Mapping[str, Any]) -> str:
    """Return what was done for a host, and the operator's next step."""
    name = answer["host"]
    moved = [*answer["routers"], *answer["databases"]]
    impact = [f"impact: {each}" for each in answer.get("interrupted", ())]
    if answer["dry_run"]:
        taken = f"; other hosts would take over {', '.join(moved)}" if moved else ""
        return "\n".join([f"{name} can be upgraded{taken}", *impact])
    lines = [f"{name} is ready" + (f": other hosts have taken over {', '.join(moved)}" if moved else ""), *impact]
    lines.append(f"next on {name}: {NEXT[answer['stage']]}")
    return "\n".join([*lines, f"then run `ovenbird upgrade host {name}` to wait until it is back in service"])


def as_text(seen: Mapping[str, Any]) -> str:
    """Return the versions as a table, followed by the next step."""
    now = seen["under_way"]
    busy = now["host"] if now and now["stage"] != "done" else ""
    rows = [
        [
            one["host"],
            *(one["versions"][package] or "-" for package in NAMES),
            "now"
            if one["host"] == busy
            else "next"
            if one["host"] == seen["next"]
            else "later"
            if one["behind"]
            else "-",
        ]
        for one in seen["hosts"]
    ]
    schemas = ", ".join(f"{name} {version or 'unknown'}" for name, version in seen["schemas"].items())
    text = f"{table(['host', *NAMES.values(), 'upgrade'], rows)}\n\nschemas: {schemas}\n"
    if busy:
        return f"{text}in progress: {busy}: {NEXT[now['stage']]}"
    if step := _only_ovenbird(seen):
        return f"{text}{step}"
    if seen["next"]:
        return f"{text}next: `ovenbird upgrade host {seen['next']}`; the schemas are upgraded after the last host"
    return f"{text}all hosts run the same versions"


def as_plan(seen: Mapping[str, Any]) -> Iterator[str]:
    """Yield the plan for the remaining hosts, or for all hosts if no upgrade has started."""
    left = [one for one in seen["hosts"] if one["behind"]] or seen["hosts"]
    for number, one in enumerate(left, 1):
        versions = ", ".join(f"{name} {one['versions'][package] or 'unknown'}" for package, name in NAMES.items())
        yield f"{number}. {one['host']}: {versions}"
        yield f"   order:   {one['why']}"
        yield from (f"   impact:  {cost}" for cost in one["costs"])
        yield from (f"   BLOCKED: {why}" for why in one["blocked"])
    schemas = ", ".join(f"{name} {version or 'unknown'}" for name, version in seen["schemas"].items())
    yield f"\nschemas: {schemas}"
    if seen.get("ovn_path"):
        yield f"OVN: {seen['ovn_path']}"
    if seen.get("rerouted"):
        yield (
            f"impact: the active-active routers {first_few(seen['rerouted'])} lose their connections once, "
            "when a controller of the newer Ovenbird takes over; see `ovenbird docs upgrade#upgrade-only-ovenbird`"
        )
    yield f"rollback: {seen['way_back']}"
    yield _only_ovenbird(seen) or f"next: `ovenbird upgrade host {left[0]['host']}`"


def _only_ovenbird(seen: Mapping[str, Any]) -> str:
    """Return the next step if only Ovenbird's version differs, which needs no drain and no reboot."""
    others = {(one["versions"]["ovn"], one["versions"]["ovs"]) for one in seen["hosts"]}
    if not seen["next"] or len(others) > 1:
        return ""
    return f"next: install the newer Ovenbird on {seen['next']}; see `ovenbird docs upgrade#upgrade-only-ovenbird`"
