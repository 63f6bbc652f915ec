"""`ovenbird gateway list|drain|undrain|move|rebalance|history`."""

import time
from collections import Counter
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from operator import itemgetter
from typing import Any

import click

from ovenbird.cli.gateways.drain import settled_verdict, unsafe_error, verdict_lines
from ovenbird.cli.shell.completion import complete_gateways, complete_kind
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import WIDE, ago, emit, output_option, say, table, wide_output_option, wrapped_table
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import Timeout
from ovenbird.process.waiting import attempts

POLL_S = 0.2
_HEALTHY = {True: "yes", False: "no", None: "unknown"}


@click.group()
def gateway() -> None:
    """List and drain gateways, and move routers between them."""


def _change_options[F: Callable[..., Any]](function: F) -> F:
    for option in (
        click.option("--dry-run", is_flag=True, help="Show which routers would move without changing anything."),
        click.option("--wait", "wait_", is_flag=True, help="Wait until the routers are active on their new gateways."),
        click.option(
            "--timeout", "timeout_s", default=300.0, show_default=True, metavar="SECONDS", help="Time limit for --wait."
        ),
    ):
        function = option(function)
    return output_option(function)


@gateway.command("list", epilog="Example: ovenbird gateway list -o json")
@output_option
@click.pass_obj
def list_(servers: Servers, output: str) -> None:
    """List the gateways, their health and their routers."""
    answer = servers.client().get("/v1/gateways")
    emit(answer, output, lambda: as_table(answer))
    if why := answer.get("foreign_routers_unknown"):
        say(f"warning: the gateways of other systems' routers are unknown: SB cannot be read ({why})")


@gateway.command(epilog="Example: ovenbird gateway drain g1 --require-safe")
@click.argument("node", type=WORD, shell_complete=complete_gateways)
@click.option(
    "--force",
    is_flag=True,
    help="Drain even if a router has no other healthy gateway; that router stays on NODE. Do not wait for hosts "
    "without SB, whose workloads then lose their external traffic.",
)
@click.option(
    "--require-safe", is_flag=True, help="Exit with 4 unless NODE is safe to switch off afterwards. Implies --wait."
)
@_change_options
@click.pass_context
def drain(ctx: click.Context, /, node: str, force: bool, require_safe: bool, output: str, **options: Any) -> None:
    """Move all routers off gateway NODE for maintenance.

    The routers move to other healthy gateways and do not fail back until you run `ovenbird gateway undrain`. NODE
    remains their gateway of last resort. The command is refused if a router has no other healthy gateway. Routers that
    other systems created move only with `manage_foreign_routers`.

    The command says whether NODE is safe to switch off, and lists what still depends on it. That affects the exit
    status only with --require-safe. NODE stays drained in either case.
    """
    client, dry_run, wait_ = ctx.obj.client(), options["dry_run"], options["wait_"] or require_safe
    answer = client.post("/v1/gateways/drain", {"node": node, "force": force, "dry_run": dry_run})
    if wait_ and not dry_run:
        deadline_s = time.monotonic() + options["timeout_s"]
        wait_moved(client, answer["moves"], options["timeout_s"])
        answer |= settled_verdict(client, node, deadline_s)
    error = unsafe_error(node, answer, dry_run=dry_run) if require_safe else None
    emit({**answer, "error": error.to_json()} if error else answer, output, lambda: as_moves(answer))
    _say_moves(answer, dry_run=dry_run, wait_=wait_)
    for line in verdict_lines(node, answer, dry_run=dry_run):
        say(line)
    if error and output == "table":
        raise error
    if error:
        ctx.exit(error.exit_status)


@gateway.command(epilog="Example: ovenbird gateway undrain g1")
@click.argument("node", type=WORD, shell_complete=complete_gateways)
@_change_options
@click.pass_obj
def undrain(servers: Servers, /, node: str, **options: Any) -> None:
    """Return drained gateway NODE to service.

    Routers that prefer NODE move back according to their failback policy: immediately (preempt), after a delay
    (delayed), or only when you move or rebalance them (manual).
    """
    _change(servers, "undrain", {"node": node}, **options)


@gateway.command(epilog="Example: ovenbird gateway move r1 --to g2 --wait")
@click.argument("router", type=WORD, shell_complete=complete_kind("Router"))
@click.option(
    "--to",
    required=True,
    type=WORD,
    metavar="NODE",
    shell_complete=complete_gateways,
    help="The new preferred gateway.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Proceed even if NODE is not known to be healthy; the router moves once it is. Do not wait for hosts "
    "without SB, whose workloads then lose their external traffic.",
)
@_change_options
@click.pass_obj
def move(servers: Servers, /, router: str, to: str, force: bool, **options: Any) -> None:
    """Set the preferred gateway of ROUTER and move it there."""
    _change(servers, "move", {"router": router, "to": to, "force": force}, **options)


@gateway.command(epilog="Example: ovenbird gateway rebalance --dry-run")
@_change_options
@click.pass_obj
def rebalance(servers: Servers, /, **options: Any) -> None:
    """Spread the routers evenly over the healthy gateways.

    Uses as few moves as possible, and none if the routers are already balanced. A router that is waiting to fail back
    to its preferred gateway is not moved.
    """
    _change(servers, "rebalance", {}, **options)


@gateway.command(epilog="Example: ovenbird gateway history --router r1")
@click.option(
    "--router",
    default="",
    type=WORD,
    metavar="NAME",
    shell_complete=complete_kind("Router"),
    help="Show only this router.",
)
@click.option(
    "--last", default=50, show_default=True, type=click.IntRange(min=1), help="Maximum number of changes to show."
)
@wide_output_option
@click.pass_obj
def history(servers: Servers, router: str, last: int, output: str) -> None:
    """Show failovers and moves with their cause and outage.

    OUTAGE is the time until the upstream router responded to the new gateway. "for new connections" means that
    established connections were not interrupted.

    With -o wide, DETECTED is the time from the last sign of health until the failure was detected, and UPSTREAM is the
    time from the new gateway's claim until the next hop responded. All times are estimates, and are empty if unknown;
    -o json includes the evidence.
    """
    client = servers.client()
    answer = client.get("/v1/gateways/history", query={"router": router})
    if router and not answer["changes"]:
        client.get(path_to("objects", "Router", router.partition("_")[0]))  # fails if the router does not exist
    shown = {"changes": answer["changes"][:last]}
    wide = output == WIDE
    emit(shown, "table" if wide else output, lambda: as_history(shown["changes"], wide=wide))


def _change(
    servers: Servers, verb: str, body: Mapping[str, Any], *, dry_run: bool, wait_: bool, timeout_s: float, output: str
) -> None:
    client = servers.client()
    answer = client.post(f"/v1/gateways/{verb}", {**body, "dry_run": dry_run})
    if wait_ and not dry_run:
        wait_moved(client, answer["moves"], timeout_s)
    emit(answer, output, lambda: as_moves(answer))
    if verb == "move" and not (dry_run or answer["moves"]):
        say(f"the router is already on {body['to']}, which is its preferred gateway")
    else:
        _say_moves(answer, dry_run=dry_run, wait_=wait_)


def _say_moves(answer: Mapping[str, Any], *, dry_run: bool, wait_: bool) -> None:
    count = len(answer["moves"])
    if dry_run:
        say(f"{count} to move; nothing was changed")
    else:
        say(f"{count} moved" if wait_ else f"{count} to move; the controller moves them in the background")


def as_table(answer: Mapping[str, Any]) -> str:
    """Return one line per gateway, then one per router."""
    now_s = answer.get("at_s") or time.time()
    labels = {one.get("managed_as"): one["name"] for one in answer.get("foreign_routers", ())}
    foreign = [one for one in answer.get("foreign_routers", ()) if not one.get("managed_as")]
    others = Counter(one["active"] for one in foreign)
    gateways = [
        [
            one["name"],
            _HEALTHY[one["good"]],
            _state(one),
            _active_count(one, others),
            len(one["home_of"]),
            _loss(one),
            one["why"],
        ]
        for one in answer["gateways"]
    ]
    routers = [
        [
            _with_label(one["name"], labels.get(one["name"], "")),
            one["mode"],
            one["active"],
            since(one, now_s),
            one["home"],
            ", ".join(one["order"]),
            one["failback"],
        ]
        for one in answer["routers"]
    ]
    routers += [[one["name"], "foreign", one["active"], "", "", "", ""] for one in foreign]
    gateway_table = wrapped_table(
        ["gateway", "healthy", "state", "routers", "preferred by", "loss", "reason"], gateways
    )
    headers = ["router", "mode", "active", "since", "preferred", "order", "failback"]
    return f"{gateway_table}\n\n{table(headers, routers)}" if routers else gateway_table


def _loss(gateway: Mapping[str, Any]) -> str:
    rates = [("tunnels", gateway.get("tunnel_loss_percent")), *gateway.get("uplink_loss_percent", {}).items()]
    lossy = ", ".join(f"{where} {rate:g}%" for where, rate in rates if rate)
    return lossy or ("0%" if any(rate is not None for _, rate in rates) else "")


def _with_label(name: str, label: str) -> str:
    return name if name.startswith(label) else f"{name} ({label})"


def _active_count(gateway: Mapping[str, Any], others: Mapping[str, int]) -> str:
    own, foreign = len(gateway["carries"]), others.get(gateway["name"])
    return f"{own} + {foreign} foreign" if foreign else str(own)


def since(router: Mapping[str, Any], now_s: float) -> str:
    """Return when and why a router moved to its active gateway; "" if unknown."""
    at_ms = router.get("since_ms")
    return f"{ago(now_s - at_ms / 1000)} ({router['cause']})" if at_ms else ""


def _state(one: Mapping[str, Any]) -> str:
    flags = ", ".join(word for key, word in (("drained", "drained"), ("unfit", "unhealthy")) if one[key])
    return flags or {True: "in service", False: "out of service", None: "unknown"}[one["good"]]


def as_moves(answer: Mapping[str, Any]) -> str:
    """Return one line per move; "" if there are none."""
    rows = [[one["router"], one["from"], one["to"], "now"] for one in answer["moves"]]
    rows += [
        [one["router"], one["from"], one["to"], f"when healthy for {one['after_s']:g} s"] for one in answer["later"]
    ]
    return table(["router", "from", "to", "when"], rows) if rows else ""


def as_history(changes: list[dict[str, Any]], *, wide: bool = False) -> str:
    """Return one line per change. `wide` adds who decided it, the detection time and the upstream response."""
    if not changes:
        return "no gateway changes recorded"
    columns: dict[str, Callable[[Mapping[str, Any]], Any]] = {
        "time (UTC)": lambda one: format_time_ms(one["at_ms"]) if wide else format_time_ms(one["at_ms"])[:-4],
        **{name: itemgetter(name) for name in ("router", "from", "to", "cause")},
        "outage": lambda one: " for ".join(filter(None, (estimated(one["outage_ms"]), one.get("felt_by")))),
    }
    if wide:
        columns |= {
            "decided by": itemgetter("decided_by"),
            "detected": lambda one: estimated(one["detected_ms"]),
            "upstream": upstream_result,
        }
    return table(list(columns), [[cell(one) for cell in columns.values()] for one in changes])


def estimated(value_ms: int | None) -> str:
    """Format an estimated duration; "" if there is none."""
    return "" if value_ms is None else f"~{value_ms} ms"


def upstream_result(change: Mapping[str, Any]) -> str:
    """Return whether the upstream router has responded to the new gateway."""
    match change["outside"]:
        case "answered":
            return "responded" if change["outside_ms"] is None else f"responded after {change['outside_ms']} ms"
        case "silent":
            return "no response"
        case "unknown":
            return "unknown"
        case other:
            return str(other)


def format_time_ms(at_ms: int) -> str:
    """Format a Unix time in milliseconds as UTC."""
    return datetime.fromtimestamp(at_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S.%f")[:-3]


def wait_moved(client: Client, moves: list[dict[str, Any]], timeout_s: float) -> None:
    """Wait until each router is active on its target gateway. Raises Timeout, naming one that is not."""
    for _ in attempts(timeout_s, POLL_S):
        active = {one["name"]: one["active"] for one in client.get("/v1/gateways")["routers"]}
        late = [one for one in moves if one["router"] in active and active[one["router"]] != one["to"]]
        if not late:
            return
    first = late[0]
    raise Timeout(
        f"{len(late)} of {len(moves)} routers have not moved after {timeout_s:g} s",
        code="not_moved",
        evidence=f"Router/{first['router']} is on {active[first['router']] or 'none'}, not on {first['to']}",
        hint="the moves are recorded and remain pending; see `ovenbird status` and `ovenbird gateway list`",
    )
