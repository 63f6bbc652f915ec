"""`ovenbird describe`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from ovenbird.cli.kinds import named, objects_argument
from ovenbird.cli.output import emit, outline, output_option, scalar
from ovenbird.cli.servers import Servers
from ovenbird.cli.workloads import described_port
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import OvenbirdError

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


@click.command(epilog="Examples: ovenbird describe router r1 · ovenbird describe port/web")
@objects_argument(required=True)
@output_option
@click.pass_obj
def describe(servers: Servers, words: tuple[str, ...], output: str) -> None:
    """Show one object with everything known about it.

    What was declared, what was assigned, whether it is realised, who refers to it, and its rows in OVN's northbound
    database; of a port also its host, its floating IP and its security groups; of a security group how many packets
    each rule has let pass, and how many were dropped. Several names show several objects.
    """
    _, wanted = named(words)
    if not wanted:
        raise click.UsageError("Missing argument 'NAME'.")
    client = servers.client()
    answers = [fetch_object(client, kind, name) for kind, name in wanted]
    data = answers[0] if len(answers) == 1 else {"objects": answers}
    emit(data, output, lambda: "\n\n".join(map(as_text, answers)))


def fetch_object(client: Client, kind: str, name: str) -> dict[str, Any]:
    """Return everything that is known about an object."""
    answer = client.get(path_to("objects", kind, name))
    if kind == "SecurityGroup":
        return {**answer, "counters": _counters(client, name)}
    return described_port(client, answer) if kind == "Port" else answer


def _counters(client: Client, group: str) -> dict[str, Any]:
    """Return what hosts have counted of each rule; the rest of a description is worth reading without it."""
    try:
        return client.get(path_to("security-groups", group, "counters"), timeout_s=COUNTERS_S)
    except OvenbirdError as error:
        return {"rules": [], "not_counted": {"all hosts": error.message}}


def as_text(answer: Mapping[str, Any]) -> str:
    """Return everything as an outline, rows one to a line."""
    rows = [f"{row['table']} {row['uuid']}  {_columns(row['columns'])}" for row in answer["rows"]]
    if "counters" in answer:
        answer = {**answer, "counters": _counted(answer["counters"])}
    first = {key: answer[key] for key in _FIRST if key in answer}
    return outline({**first, **{key: value for key, value in answer.items() if key not in first}, "rows": rows})


def _counted(counters: Mapping[str, Any]) -> dict[str, str]:
    """Return a line for each rule, and one for each host that did not count."""
    lines = {
        f"{each['rule']} ({each['text']})": f"{each['packets']} packets, {each['bytes']} bytes"
        for each in counters["rules"]
    }
    return lines | {f"without {host}": why for host, why in counters["not_counted"].items()}


def _columns(columns: Mapping[str, Any]) -> str:
    filled = {name: value for name, value in columns.items() if value not in (None, "", [], {})}
    return " ".join(f"{name}={scalar(value)}" for name, value in filled.items() if name != "external_ids")
