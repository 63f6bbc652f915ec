"""`ovenbird describe`."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click

from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.kinds import named, objects_argument
from ovenbird.cli.shell.output import emit, outline, output_option, scalar, with_empties
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import OvenbirdError
lazy from ovenbird.model.records.inspections import PortCounters

COUNTERS_S = 40.0
_FIRST = (
    "kind",
    "name",
    "spec",
    "counters",
    "assigned",
    "host",
    "held_by",
    "attachment",
    "floating_ips",
    "security_groups",
)


@click.command(epilog=example_list("ovenbird describe router r1", "ovenbird describe port/web"))
@objects_argument(required=True)
@click.option("--rows", "has_rows", is_flag=True, help="Also show the rows in the OVN northbound database.")
@output_option
@click.pass_obj
def describe(servers: Servers, words: tuple[str, ...], output: str, *, has_rows: bool) -> None:
    """Show the details and status of objects.

    Shows the spec, the assigned addresses, whether the object is realised, and the objects that refer to it. For a
    port, also shows its host, floating IP, security groups and traffic. For a security group, also shows how many
    packets each rule has allowed and how many were dropped. JSON and YAML output always has the northbound
    rows.

    NAME may also be the name or ID of a port, router or network that another system, such as Neutron, created.
    """
    _, wanted = named(words)
    if not wanted:
        raise click.UsageError("Missing argument 'NAME'.")
    client = servers.client()
    answers = [_with_traffic(client, _declared_or_foreign(client, kind, name)) for kind, name in wanted]
    data = answers[0] if len(answers) == 1 else {"objects": answers}
    emit(data, output, lambda: "\n\n".join(as_text(answer, has_rows=has_rows) for answer in answers))


def _declared_or_foreign(client: Client, kind: str, name: str) -> dict[str, Any]:
    try:
        return fetch_object(client, kind, name)
    except OvenbirdError as missing:
        if missing.code != "not_found" or kind not in ("Port", "Router", "Network"):
            raise
        try:
            return client.get(path_to("foreign", kind, name))
        except OvenbirdError as error:
            raise (error if error.code == "ambiguous" else missing) from None


def fetch_object(client: Client, kind: str, name: str) -> dict[str, Any]:
    """Return an object with its status and related information."""
    answer = client.get(path_to("objects", kind, name))
    if kind == "SecurityGroup":
        return {**answer, "counters": _counters(client, name)}
    return answer


def _with_traffic(client: Client, answer: dict[str, Any]) -> dict[str, Any]:
    """Add the counters of a running workload's interface, if its host provides them."""
    if answer["kind"] == "Port" and answer.get("host"):
        with suppress(OvenbirdError, IndexError):
            found = client.get("/v1/traffic", query={"port": answer["name"]}, timeout_s=COUNTERS_S)["ports"][0]
            return {**answer, "traffic": {key: found[key] for key in PortCounters.__annotations__}}
    return answer


def _counters(client: Client, group: str) -> dict[str, Any]:
    """Return the rule counters. A failure is not fatal, because the rest of the output is useful without them."""
    try:
        return client.get(path_to("security-groups", group, "counters"), timeout_s=COUNTERS_S)
    except OvenbirdError as error:
        return {"rules": [], "not_counted": {"all hosts": error.message}}


def as_text(answer: Mapping[str, Any], *, has_rows: bool) -> str:
    """Return an object as an outline, with one line per NB row if they are wanted."""
    has_rows = has_rows or "spec" not in answer  # they are all that is known of another system's object
    rows = [f"{row['table']} {row['uuid']}  {_columns(row['columns'])}" for row in answer["rows"]]
    if "counters" in answer:
        answer = {**answer, "counters": _counted(answer["counters"])}
    answer = {**answer, "spec": with_empties(answer["spec"]) if "spec" in answer else "created by another system"}
    first = {key: answer[key] for key in _FIRST if key in answer}
    others = {key: value for key, value in answer.items() if key not in (*first, "rows")}
    return outline(first | others | ({"rows": rows} if has_rows else {}))


def _counted(counters: Mapping[str, Any]) -> dict[str, str]:
    """Return one line per rule, and one per host whose counters are missing."""
    lines = {
        f"{each['rule']} ({each['text']})": f"{each['packets']} packets, {each['bytes']} bytes"
        for each in counters["rules"]
    }
    return lines | {f"not counted on {host}": why for host, why in counters["not_counted"].items()}


def _columns(columns: Mapping[str, Any]) -> str:
    filled = {name: value for name, value in columns.items() if value not in (None, "", [], {})}
    return " ".join(f"{name}={scalar(value)}" for name, value in filled.items() if name != "external_ids")
