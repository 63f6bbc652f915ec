"""Fetches and formats workloads: their host, addresses and state."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ovenbird.cli.shell.output import say
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import OvenbirdError


def workload_of(client: Client, port: str) -> dict[str, Any] | None:
    """Return a port's attachment; None if it is not attached."""
    found = client.get(path_to("attachments"))["attachments"]
    return next((dict(one) for one in found if one["port"] == port), None)


def floating(objects: Iterable[Mapping[str, Any]]) -> dict[str, list[dict[str, Any]]]:
    """Return the names and addresses of floating IPs, grouped by port."""
    found: dict[str, list[dict[str, Any]]] = defaultdict(list)
    for one in objects:
        spec, assigned = one["spec"], one.get("assigned") or {}
        addresses = (assigned.get("address") or spec.get("address"), spec.get("address6"))
        found[spec["port"]].append({"name": one["name"], "addresses": [each for each in addresses if each]})
    return found


def workloads(client: Client) -> list[dict[str, Any]]:
    """Return every attachment with its port's addresses, sorted by name."""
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
    """Return the workloads that other systems plugged in. On failure, warn and return none."""
    try:
        return list(client.get(path_to("guests"))["guests"])
    except OvenbirdError as error:
        say(f"workloads that other systems plugged in are not shown: {error.message}")
        return []


def rows_of(found: Sequence[Mapping[str, Any]], *, wide: bool = False) -> list[list[Any]]:
    """Return one row per workload: port, node, type, state, address, floating IP, detail."""
    rows = []
    for one in found:
        status = one.get("status") or {}
        shown = next((each for each in one.get("addresses", ()) if each), None) or status.get("address")
        outside = [address for each in one.get("floating_ips", ()) for address in each["addresses"]]
        usual = [one["port"], one["node"], one["spec"].get("type"), status.get("state", "requested"), shown]
        more = [one.get("network"), one["spec"].get("interface")] if wide else []
        rows.append([*usual, ", ".join(outside), *more, status.get("detail")])
    return rows
