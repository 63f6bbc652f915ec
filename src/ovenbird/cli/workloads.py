"""Workloads as people ask for them: where each is, by which addresses it is reached, and how to get into it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ovenbird.cli.output import say
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import OvenbirdError


def described_port(client: Client, answer: Mapping[str, Any]) -> dict[str, Any]:
    """Return the description of a port with its host and its floating IPs, also from servers that do not tell them."""
    if "floating_ips" in answer:
        return dict(answer)
    name = str(answer["name"])
    there = workload_of(client, name)
    users = [str(user).partition("/") for user in answer["used_by"]]
    leading = [client.get(path_to("objects", *user[::2])) for user in users if user[0] == "FloatingIP"]
    attachment = {key: there[key] for key in ("node", "spec", "status")} if there else None
    return {**answer, "attachment": attachment, "floating_ips": floating(leading).get(name, [])}


def workload_of(client: Client, port: str) -> dict[str, Any] | None:
    """Return a port's attachment; None when it is attached nowhere."""
    found = client.get(path_to("attachments"))["attachments"]
    return next((dict(one) for one in found if one["port"] == port), None)


def floating(objects: Iterable[Mapping[str, Any]]) -> dict[str, list[dict[str, Any]]]:
    """Return floating IPs, each with its name and addresses, by the port that they lead to."""
    found: dict[str, list[dict[str, Any]]] = defaultdict(list)
    for one in objects:
        spec, assigned = one["spec"], one.get("assigned") or {}
        addresses = (assigned.get("address") or spec.get("address"), spec.get("address6"))
        found[spec["port"]].append({"name": one["name"], "addresses": [each for each in addresses if each]})
    return found


def workloads(client: Client) -> list[dict[str, Any]]:
    """Return every attachment with the addresses of its port, in the order of names."""
    attachments = sorted(client.get(path_to("attachments"))["attachments"], key=lambda one: str(one["port"]))
    if all("floating_ips" in one for one in attachments):
        return attachments
    ports = {one["name"]: one for one in client.get(path_to("objects"), query={"kind": "Port"})["objects"]}
    outside = floating(client.get(path_to("objects"), query={"kind": "FloatingIP"})["objects"])
    return [
        {
            "network": ports.get(one["port"], {}).get("spec", {}).get("network"),
            "addresses": [ports.get(one["port"], {}).get("assigned", {}).get("address", "")],
            "floating_ips": outside.get(one["port"], []),
            **one,
        }
        for one in attachments
    ]


def guests(client: Client) -> list[dict[str, Any]]:
    """Return the guests that have plugged themselves in; without them, the others are worth a look."""
    try:
        return list(client.get(path_to("guests"))["guests"])
    except OvenbirdError as error:
        say(f"guests that nobody attached are not shown: {error.message}")
        return []


def rows_of(found: Sequence[Mapping[str, Any]], *, wide: bool = False) -> list[list[Any]]:
    """Return one row per workload: port, node, type, state, address, floating IP, detail."""
    rows = []
    for one in found:
        status = one.get("status") or {}
        shown = next((each for each in one.get("addresses", ()) if each), None) or status.get("address")
        outside = [address for each in one.get("floating_ips", ()) for address in each["addresses"]]
        usual = [one["port"], one["node"], one["spec"].get("type"), status.get("state", "wanted"), shown]
        more = [one.get("network"), one["spec"].get("interface")] if wide else []
        rows.append([*usual, ", ".join(outside), *more, status.get("detail")])
    return rows
