"""`ovenbird get`."""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import click

from ovenbird.cli.objects.selection import SpecTest, spec_tests
from ovenbird.cli.shell.completion import complete_kind
from ovenbird.cli.shell.groups import example_list
from ovenbird.cli.shell.kinds import ALIASES, named, objects_argument
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import WIDE, emit, say, scalar, table, wide_output_option, with_empties
from ovenbird.cli.shell.servers import Servers
from ovenbird.client.client import Client, path_to
from ovenbird.model.errors import Unavailable
lazy from ovenbird.model.input.yaml_text import yaml_documents

POLL_S = 1.0
Cell = Callable[[Mapping[str, Any], Mapping[str, Any]], Any]
"""Computes one cell from an object's spec and assigned values."""

COLUMNS: dict[str, dict[str, Cell]] = {
    "ExternalNetwork": {
        "physnet": lambda spec, _: spec.get("physnet"),
        "vlan": lambda spec, _: spec.get("vlan"),
        "cidr": lambda spec, _: spec.get("cidr"),
        "gateway": lambda spec, _: spec.get("gateway"),
    },
    "SecurityGroup": {
        "in": lambda spec, _: _counted(spec.get("in")) or "replies only",
        "out": lambda spec, _: _counted(spec.get("out")) or ("replies only" if "out" in spec else "everything"),
    },
    "Network": {
        "cidr": lambda spec, _: spec.get("cidr"),
        "router": lambda spec, _: spec.get("router"),
        "gateway": lambda spec, assigned: assigned.get("address") or spec.get("gateway"),
        "dhcp": lambda spec, _: scalar(spec.get("dhcp", True)),
    },
    "Router": {
        "external": lambda spec, _: ", ".join(
            each["network"] for each in (spec.get("external"), *spec.get("further", ())) if each
        ),
        "address": lambda spec, assigned: (
            ", ".join([assigned["address"], *assigned.get("others", ())])
            if assigned.get("address")
            else (spec.get("external") or {}).get("address")
        ),
        "mode": lambda spec, _: (
            (spec.get("gateways") or {}).get("mode", "active-standby") if spec.get("external") else None
        ),
        "snat": lambda spec, _: scalar(spec["external"].get("snat", True)) if spec.get("external") else None,
    },
    "Port": {
        "network": lambda spec, _: spec.get("network"),
        "address": lambda spec, assigned: assigned.get("address") or spec.get("address"),
        "mac": lambda spec, assigned: assigned.get("mac") or spec.get("mac"),
    },
    "FloatingIP": {
        "network": lambda spec, _: spec.get("network"),
        "address": lambda spec, assigned: assigned.get("address") or spec.get("address"),
        "port": lambda spec, _: spec.get("port"),
        "distributed": lambda spec, _: scalar(spec.get("distributed", False)),
    },
    "LoadBalancer": {
        "network": lambda spec, _: spec.get("network"),
        "address": lambda spec, assigned: assigned.get("address") or spec.get("address"),
        "protocol": lambda spec, _: spec.get("protocol", "tcp"),
        "ports": lambda spec, _: ", ".join(str(each["port"]) for each in spec.get("ports") or ()),
    },
    "Host": {
        "address": lambda spec, _: spec.get("address"),
        "roles": lambda spec, _: ", ".join(spec.get("roles") or ()),
        "uplinks": lambda spec, _: " ".join(f"{net}={link}" for net, link in (spec.get("uplinks") or {}).items()),
    },
    "Cluster": {
        "timers": lambda spec, _: spec.get("timers", "normal"),
        "encrypted": lambda spec, _: scalar(bool(spec.get("tls"))),
    },
}
"""The default columns, which fit in 80 characters."""

WIDE_COLUMNS: dict[str, dict[str, Cell]] = {
    "ExternalNetwork": {
        "pool": lambda spec, _: scalar(spec.get("pool")),
        "cidr6": lambda spec, _: spec.get("cidr6"),
        "mtu": lambda spec, _: spec.get("mtu", 1500),
    },
    "SecurityGroup": {
        "rules in": lambda spec, _: "; ".join(_rule(rule, "from") for rule in spec.get("in") or ()),
        "rules out": lambda spec, _: "; ".join(_rule(rule, "to") for rule in _listed_rules(spec.get("out"))),
    },
    "Network": {
        "cidr6": lambda spec, _: spec.get("cidr6"),
        "physnet": lambda spec, _: spec.get("physnet"),
        "vlan": lambda spec, _: spec.get("vlan"),
        "dns": lambda spec, _: scalar(spec.get("dns")),
        "groups": lambda spec, _: scalar(spec.get("security_groups")),
    },
    "Router": {
        "failback": lambda spec, _: (spec.get("gateways") or {}).get("failback", "delayed"),
        "routes": lambda spec, _: ", ".join(f"{route['to']} via {route['via']}" for route in spec.get("routes") or ()),
    },
    "Port": {
        "security": lambda spec, _: scalar(spec.get("port_security", True)),
        "groups": lambda spec, _: scalar(with_empties(spec.get("security_groups"))),
    },
    "FloatingIP": {"address6": lambda spec, _: spec.get("address6")},
    "LoadBalancer": {
        "affinity": lambda spec, _: spec.get("affinity", "none"),
        "health check": lambda spec, _: scalar("health_check" in spec),
        "targets": lambda spec, _: ", ".join(map(_listener, spec.get("ports") or ())),
    },
    "Host": {
        "zone": lambda spec, _: spec.get("zone"),
        "tunnel address": lambda spec, _: spec.get("tunnel_address") or spec.get("address"),
        "weight": lambda spec, _: spec.get("weight", 1),
    },
    "Cluster": {
        "datapath": lambda spec, _: spec.get("datapath", "auto"),
        "mtu": lambda spec, _: spec.get("underlay_mtu", 1500),
    },
}
"""The columns that `-o wide` adds."""

_METADATA: dict[str, Cell] = {
    "set": lambda spec, _: spec.get("set"),
    "labels": lambda spec, _: ",".join(map("=".join, spec.get("labels", {}).items())),
    "description": lambda spec, _: " ".join(spec.get("description", "").split()),
}
"""The columns that are shown only if an object has them."""


def _listed_rules(given: Any) -> Sequence[Any]:
    """Return the rules of one direction, which may be absent or the word "none"."""
    return given if isinstance(given, list) else ()


def _counted(given: Any) -> str:
    rules = _listed_rules(given)
    return f"{len(rules)} rule{'s' if len(rules) > 1 else ''}" if rules else ""


def _rule(rule: Mapping[str, Any], side: str) -> str:
    """Return "tcp 80,443 from 10.0.0.0/8,web"."""
    ports, peers = rule.get("ports"), [*rule.get(side, ()), *rule.get(f"{side}_groups", ())]
    words = [rule.get("protocol", "any")]
    words += [",".join(map(str, ports))] if ports else []
    words += [side, ",".join(peers)] if peers else []
    return " ".join(words)


def _listener(listener: Mapping[str, Any]) -> str:
    """Return "80 -> vm1:8080 vm2:8080"."""
    outer = listener["port"]
    targets = (f"{target['port']}:{target.get('target_port') or outer}" for target in listener["targets"])
    return f"{outer} -> {' '.join(targets)}"


def tables(objects: Sequence[Mapping[str, Any]], *, wide: bool = False) -> str:
    """Return one table per kind, with that kind's own columns."""
    parts = []
    for kind, usual in COLUMNS.items():
        specs = [item["spec"] for item in objects if item["kind"] == kind]
        optional = (name for name in _METADATA if (wide or name == "set") and any(name in spec for spec in specs))
        columns = usual | (WIDE_COLUMNS[kind] if wide else {}) | {name: _METADATA[name] for name in optional}
        rows = [
            [
                item["name"],
                *(cell(item["spec"], item.get("assigned") or {}) for cell in columns.values()),
                item["revision"],
            ]
            for item in sorted(objects, key=lambda item: str(item["name"]))
            if item["kind"] == kind
        ]
        if rows:
            parts.append(table([kind, *columns, "revision"], rows))
    return "\n\n".join(parts) or "no objects found"


@click.command(
    epilog=f"Kinds: {', '.join(ALIASES)}. Plurals and the short forms net, extnet, fip, lb and sg work too.\n\n"
    + example_list("ovenbird get ports", "ovenbird get port/web", "ovenbird get ports --network blue -o wide")
)
@objects_argument(required=False)
@click.option(
    "--network",
    type=WORD,
    metavar="NAME",
    shell_complete=complete_kind("Network"),
    help="Show only objects in this network.",
)
@click.option("--set", "set_", type=WORD, metavar="NAME", help="Show only the objects of this set.")
@click.option(
    "-l",
    "--selector",
    type=WORD,
    metavar="TERM,...",
    help="Show only objects whose labels match all terms: KEY=VALUE, KEY!=VALUE, KEY or !KEY.",
)
@click.option("--description", type=WORD, metavar="TEXT", help="Show only objects whose description contains TEXT.")
@click.option("-w", "--watch", is_flag=True, help="Keep printing changes until Ctrl-C.")
@wide_output_option
@click.pass_obj
def get(
    servers: Servers,
    words: tuple[str, ...],
    network: str | None,
    set_: str | None,
    selector: str | None,
    description: str | None,
    watch: bool,
    output: str,
) -> None:
    """List declared objects.

    Lists the named objects, all objects of a KIND, or, without arguments, everything except Host and Cluster objects.
    -o yaml prints manifests that can be applied again, and -o wide shows more columns.
    """
    kind, wanted = named(words)
    if watch and output in ("json", "yaml"):
        raise click.UsageError("--watch cannot be used with -o json or -o yaml")
    tests, client = spec_tests(set_, selector, description), servers.client()
    if watch:
        follow(lambda: _select(client, kind, wanted, network, tests), wide=output == WIDE)
        return
    if len(wanted) == 1 and not (network or tests):
        only = _listed(client.get(path_to("objects", *wanted[0])))
        show(only, [only], output)
        return
    answer = _select(client, kind, wanted, network, tests)
    show(answer, answer["objects"], output)


def _select(
    client: Client, kind: str, wanted: Sequence[tuple[str, str]], network: str | None, tests: Sequence[SpecTest]
) -> dict[str, Any]:
    """Return the API response with only the selected objects. A named object that is missing is an error."""
    if wanted:
        objects = [_listed(client.get(path_to("objects", *each))) for each in wanted]
        answer = {"revision": max(one["revision"] for one in objects), "objects": objects}
    else:
        answer = client.get(path_to("objects"), query={"kind": kind})
    if network:
        answer["objects"] = [one for one in answer["objects"] if network in _networks(one)]
        if not answer["objects"]:
            client.get(path_to("objects", "Network", network))  # fails if the network does not exist
    if tests:
        answer["objects"] = [one for one in answer["objects"] if all(test(one["spec"]) for test in tests)]
    return answer


def _listed(described: Mapping[str, Any]) -> dict[str, Any]:
    """Reduce a detailed object to the fields of a listing."""
    return {key: described[key] for key in ("kind", "name", "spec", "assigned", "revision") if key in described}


def _networks(one: Mapping[str, Any]) -> list[str]:
    """Return the networks that an object belongs to, or its own name if it is a network."""
    spec = one["spec"]
    externals = [spec.get("external") or {}, *spec.get("further", ())] if one["kind"] == "Router" else []
    own = [one["name"]] if one["kind"] in ("Network", "ExternalNetwork") else []
    return [*own, *(each["network"] for each in (spec, *externals) if "network" in each)]


def follow(fetch: Callable[[], dict[str, Any]], *, wide: bool) -> None:
    """Print the objects, and then each change, until interrupted."""
    before: dict[tuple[str, str], Mapping[str, Any]] | None = None
    while True:
        try:
            now = {(one["kind"], one["name"]): one for one in fetch()["objects"]}
        except Unavailable as error:
            if before is None:
                raise
            say(f"temporarily unavailable: {error.message}")
        else:
            if before is None:
                click.echo(tables(list(now.values()), wide=wide))
            else:
                changed = [one for key, one in now.items() if before.get(key) != one]
                if changed:
                    click.echo("\n" + tables(changed, wide=wide))
                for kind, name in sorted(before.keys() - now):
                    click.echo(f"\n{kind}/{name} deleted")
            before = now
        time.sleep(POLL_S)


def _explicit(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Spell out what `apply` would take for a mistake: an empty list of groups, and a rule that starts with a peer."""
    found = dict(spec)
    if found.get("security_groups") == []:
        found["security_groups"] = "none"
    for direction in ("in", "out"):
        if len(rules := _listed_rules(found.get(direction))) > 1:
            found[direction] = [{"protocol": "any", **rule} for rule in rules]
    return found


def show(answer: Any, objects: Sequence[Mapping[str, Any]], output: str) -> None:
    """Print objects. The YAML form is a manifest that can be applied again."""
    if output == "yaml":
        manifests = [{"kind": one["kind"], "name": one["name"], "spec": _explicit(one["spec"])} for one in objects]
        click.echo(yaml_documents(manifests).rstrip("\n"))
    else:
        wide = output == WIDE
        emit(answer, "table" if wide else output, lambda: tables(objects, wide=wide))
