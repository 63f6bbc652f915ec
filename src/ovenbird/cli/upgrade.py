"""`ovenbird upgrade plan|status|host`."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

import click

from ovenbird.cli.completion import complete_kind
from ovenbird.cli.output import emit, output_option, say, table
from ovenbird.cli.servers import Servers
from ovenbird.cli.wait import finish, wait_until
from ovenbird.cli.words import WORD
from ovenbird.client.client import path_to
from ovenbird.model.errors import OvenbirdError, Timeout, Unavailable, UserError

READY_TIMEOUT_S = 600.0
"""Routers and databases go to other hosts; the API gives up long before, if nothing goes on."""
BOOT_S = 30.0
POLL_S = 1.0
NAMES = {"ovenbird": "Ovenbird", "ovn": "OVN", "ovs": "Open vSwitch"}
NEXT = {
    "ready": "upgrade its packages (`ovenbird docs upgrade`), then reboot it",
    "half": "its packages are half upgraded: `dpkg --configure -a`, then the upgrade again, then reboot it",
    "reboot": "its packages are there: reboot it",
    "away": "its agent is silent: packages are being upgraded, or it reboots",
    "returning": "it has booted, and is put back in service as soon as all its daemons work",
}


@click.group()
def upgrade() -> None:
    """Get newer packages onto the hosts, one after the other."""


@upgrade.command(epilog="Example: ovenbird upgrade plan")
@output_option
@click.pass_obj
def plan(servers: Servers, output: str) -> None:
    """Show in which order to upgrade the hosts, why, what is felt of it, and what is in the way."""
    seen = servers.client().get("/v1/upgrade")
    emit(seen, output, lambda: "\n".join(as_plan(seen)))


@upgrade.command(epilog="Example: ovenbird upgrade status")
@output_option
@click.pass_obj
def status(servers: Servers, output: str) -> None:
    """Tell the versions of all hosts, in the order in which to upgrade them, and what comes next.

    Hosts get a newer Debian one by one, while traffic and changes go on. The databases follow when the last one has it.
    """
    seen = servers.client().get("/v1/upgrade")
    emit(seen, output, lambda: as_text(seen))


@upgrade.command(epilog="Example: ovenbird upgrade host h1")
@click.argument("name", type=WORD, shell_complete=complete_kind("Host"))
@click.option("--dry-run", is_flag=True, help="Say whether it can begin, change nothing.")
@click.option("--again", is_flag=True, help="Begin anew, though NAME was upgraded within the last hour.")
@click.option("--force", is_flag=True, help="Also to an OVN release for which a rolling upgrade is untried.")
@click.option("--call-off", is_flag=True, help="Put NAME back in service as it is.")
@click.option(
    "--timeout",
    "timeout_s",
    default=600.0,
    show_default=True,
    metavar="SECONDS",
    help="Longest time to wait for a host that reboots.",
)
@output_option
@click.pass_context
def host(ctx: click.Context, /, name: str, timeout_s: float, output: str, **options: bool) -> None:
    """Upgrade host NAME: type it before its packages are upgraded, and again after the reboot.

    Before: its routers go to other gateways, and other hosts lead the databases. Refused with all reasons where the
    cluster cannot do without it. Afterwards: waits until it is back in service and the cluster healthy. That comes
    about by itself; the command only tells. At any other time it says what is next.
    """
    servers: Servers = ctx.obj
    if options.pop("call_off"):
        if any(options.values()):
            raise UserError("--call-off goes with no other option", code="usage", hint="leave the others out")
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
    further = servers.client().get("/v1/upgrade")["next"]
    told = answer | {"stage": "done", "verdict": seen["verdict"], "next": further}
    text = f"{name} is back in service, and the cluster is {seen['verdict']}"
    finish(ctx, told, output, f"{text}\nnext: `ovenbird upgrade host {further}`" if further else text, error)


def _advance(servers: Servers, name: str, **options: bool) -> dict[str, Any]:
    """Ask for the next step. Just after a boot, a host's own API is not there yet."""
    deadline_s = time.monotonic() + BOOT_S
    while True:
        try:
            return servers.client().post("/v1/upgrade/hosts", {"host": name, **options}, timeout_s=READY_TIMEOUT_S)
        except Unavailable:
            if time.monotonic() > deadline_s:
                raise
        time.sleep(POLL_S)


def _await_done(servers: Servers, name: str, deadline_s: float) -> None:
    stage = ""
    while time.monotonic() < deadline_s:
        with suppress(OvenbirdError):
            now = servers.client().get("/v1/upgrade")["under_way"]
            if now is None or now["host"] != name or now["stage"] == "done":
                return
            stage = now["stage"]
        time.sleep(POLL_S)
    raise Timeout(
        f"{name} is not back in service yet",
        subject=name,
        evidence=NEXT.get(stage, ""),
        hint=f"the same command waits on; `systemctl status ovenbird` on {name} says more",
    )


def as_next(answer: Mapping[str, Any]) -> str:
    """Return what was done for a host, and what its administrator does next."""
    name = answer["host"]
    gave = [*answer["routers"], *answer["databases"]]
    felt = [f"felt: {each}" for each in answer.get("interrupted", ())]
    if answer["dry_run"]:
        taken = f"; others would take over {', '.join(gave)}" if gave else ""
        return "\n".join([f"{name} can be upgraded{taken}", *felt])
    lines = [f"{name} is ready" + (f": others have taken over {', '.join(gave)}" if gave else ""), *felt]
    lines.append(f"next on {name}: {NEXT[answer['stage']]}")
    return "\n".join([*lines, f"then `ovenbird upgrade host {name}` waits until it is back in service"])


def as_text(seen: Mapping[str, Any]) -> str:
    """Return the versions for people, and what is next."""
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
    schemas = ", ".join(f"{name} {version or 'not known'}" for name, version in seen["schemas"].items())
    text = f"{table(['host', *NAMES.values(), 'upgrade'], rows)}\n\nschemas: {schemas}\n"
    if busy:
        return f"{text}now: {busy}: {NEXT[now['stage']]}"
    if step := _only_ovenbird(seen):
        return f"{text}{step}"
    if seen["next"]:
        return f"{text}next: `ovenbird upgrade host {seen['next']}`; the databases follow after the last host"
    return f"{text}all hosts run the same versions"


def as_plan(seen: Mapping[str, Any]) -> Iterator[str]:
    """Yield the hosts that are left, each with its reasons; all of them where nobody has begun."""
    left = [one for one in seen["hosts"] if one["behind"]] or seen["hosts"]
    for number, one in enumerate(left, 1):
        versions = ", ".join(f"{name} {one['versions'][package] or 'unknown'}" for package, name in NAMES.items())
        yield f"{number}. {one['host']}: {versions}"
        yield f"   place:   {one['why']}"
        yield from (f"   felt:    {cost}" for cost in one["costs"])
        yield from (f"   BLOCKED: {why}" for why in one["blocked"])
    schemas = ", ".join(f"{name} {version or 'not known'}" for name, version in seen["schemas"].items())
    yield f"\nschemas: {schemas}"
    if seen.get("ovn_path"):
        yield f"OVN: {seen['ovn_path']}"
    yield f"way back: {seen['way_back']}"
    yield _only_ovenbird(seen) or f"next: `ovenbird upgrade host {left[0]['host']}`"


def _only_ovenbird(seen: Mapping[str, Any]) -> str:
    """Return the next step if the hosts differ in Ovenbird alone, which needs no drain and no reboot."""
    others = {(one["versions"]["ovn"], one["versions"]["ovs"]) for one in seen["hosts"]}
    if not seen["next"] or len(others) > 1:
        return ""
    return f"next: install the newer Ovenbird on {seen['next']}; see `ovenbird docs upgrade#only-ovenbird`"
