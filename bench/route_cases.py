"""The requests of `bench.routes`: at least one for each route of the API."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from typing import Any

from bench.sites import Site, port_name

from ovenbird.model.input.yaml import MAX_FIELDS, MAX_MAPPINGS, MAX_VALUES
from ovenbird.model.limits import MIB

_DRY = {"dry_run": True}
_ONLY_BETWEEN_HOSTS = "hosts call it with their own keys, and its size does not depend on the site"
_CHANGES_KEYS = "it has no dry run, and `scripts/test-all lab-certificates` covers its operation"
UNTIMED = {
    **dict.fromkeys(
        ("GET /v1/trusted", "GET /v1/authority", "POST /v1/logs", "POST /v1/inspections"), _ONLY_BETWEEN_HOSTS
    ),
    **dict.fromkeys(
        (f"POST /v1/{name}" for name in ("join", "certificate", "witness", "peers", "membership", "leave")),
        _ONLY_BETWEEN_HOSTS,
    ),
    **dict.fromkeys(
        (f"POST /v1/certificates/{name}" for name in ("renew", "rotate-authority", "own-authority")), _CHANGES_KEYS
    ),
    "POST /v1/ports/{name}/capture": "it lasts as long as the user chooses",
    "GET /v1/events/stream": "it never ends, and sends what `GET /v1/events` does",
}
"""The routes without a case, and why."""


@dataclass(frozen=True, slots=True)
class Case:
    """One request. `route` is the method and the path as the OpenAPI document has them."""

    route: str
    body: Any = None
    path: str = ""
    """The path with its parameters, if it has any."""
    label: str = ""
    is_refused: bool = False
    """Whether an error is the expected response."""

    @property
    def method(self) -> str:
        """The HTTP method."""
        return self.route.partition(" ")[0]

    @property
    def is_change(self) -> bool:
        """Whether it may give the controller and OVN work that outlasts the request."""
        return self.method != "GET" and not (self.body or {}).get("dry_run") and not self.is_refused

    @property
    def target(self) -> str:
        """The path to request."""
        return self.path or self.route.partition(" ")[2]

    def __str__(self) -> str:
        return f"{self.route}, {self.label}" if self.label else self.route


def cases(site: Site, rows: Any = None) -> Iterator[Case]:
    """Yield the requests for a site in the lab of `bench.failover`, in order. `rows` are those of a backup."""
    yield from _objects(site, rows)
    yield from _reading()
    yield from _hosts()
    yield from _access()


def _apply(label: str, text: str, *, dry_run: bool = True, is_refused: bool = False) -> Case:
    body = {"documents": [{"text": text}], "dry_run": dry_run}
    return Case("POST /v1/apply", body, label=label, is_refused=is_refused)


def _group(rules: list[dict[str, Any]]) -> str:
    return json.dumps({"kind": "SecurityGroup", "name": "r0-web", "spec": {"in": rules}})


def _objects(site: Site, rows: Any) -> Iterator[Case]:
    manifest, free = site.manifest(), port_name(0, 3)
    yield _apply("plan without changes", manifest)
    yield _apply("plan of one more address", manifest.replace('"198.18.0.1/32"', '"198.18.0.1/32", "198.19.0.1/32"'))
    yield _apply("plan of ten times the ports", replace(site, ports=10 * site.ports).manifest())
    yield _apply("1 MiB of invalid JSON", f"[{'1,' * (MIB // 2)}1]", is_refused=True)
    yield _apply(
        "plan of the most rules", _group([{"protocol": "tcp", "ports": [1 + at]} for at in range(MAX_MAPPINGS)])
    )
    addresses = [f"{IPv4Address('100.64.0.0') + 2 * at}/32" for at in range(MAX_VALUES)]
    yield _apply("plan of the most addresses", _group([{"from": addresses}]))
    yield _apply("too many fields", f"[{'{},' * MAX_FIELDS}{{}}]", is_refused=True)
    yield _apply("apply without changes", manifest, dry_run=False)
    yield _apply("apply of one port", "{kind: Port, name: extra, spec: {network: r0-n0}}", dry_run=False)
    yield Case("POST /v1/wait", {"timeout_s": 120})
    yield Case("POST /v1/delete", {"objects": [{"kind": "Port", "name": "extra"}]}, label="one port")
    twice = replace(site, ports=2 * site.ports).documents()
    known = {(each["kind"], each["name"]) for each in site.documents()}
    more = json.dumps([each for each in twice if (each["kind"], each["name"]) not in known])
    yield _apply("apply of as many ports again", more, dry_run=False)
    yield Case("POST /v1/delete", {"documents": [{"text": more}]}, label="those ports")
    forced = {"force": True, **_DRY}
    yield Case("POST /v1/delete", {"documents": [{"text": manifest}], "detach": True, **forced}, label="plan of all")
    yield Case("GET /v1/history", path="/v1/history?revision={declared}")
    yield Case("POST /v1/rollback", {"revision": 1, **forced}, label="plan of all")
    yield Case("POST /v1/restore", {"rows": rows, **forced}, label="plan")
    yield Case("POST /v1/restore/hosts", {"rows": rows, **_DRY}, is_refused=True)
    yield Case("POST /v1/attachments", {"port": free, "node": "n1"})
    yield Case("DELETE /v1/attachments/{port}", path=f"/v1/attachments/{free}")
    for one in ("Router/r0", f"Port/{port_name(0, 0)}", "SecurityGroup/allowlist"):
        yield Case("GET /v1/objects/{kind}/{name}", path=f"/v1/objects/{one}", label=one)
    yield Case("GET /v1/foreign/{kind}/{name}", path="/v1/foreign/Port/none", is_refused=True)


def _reading() -> Iterator[Case]:
    lists = "objects schema attachments guests gateways gateways/history status check audit events page openapi.json"
    lists += " hosts operations losses upgrade certificates clients access traffic"
    yield from (Case(f"GET /v1/{name}") for name in lists.split())
    checks = "live ready nb/leader sb/leader ovenbird/leader northd/active"
    yield from (Case(f"GET /health/{name}") for name in checks.split())
    yield from map(Case, ("GET /metrics", "GET /page"))
    yield Case("GET /health/gateway/{router}", path="/health/gateway/r0")
    for name, query in (("search", f"q={port_name(0, 1)}"), ("thing", "about=Router/r0"), ("events", "about=Host/g1")):
        yield Case(f"GET /v1/page/{name}", path=f"/v1/page/{name}?{query}")
    yield Case("GET /v1/context", is_refused=True)
    yield Case("GET /v1/databases/{name}/leader", path="/v1/databases/sb/leader")
    yield Case("GET /v1/hosts/{name}/loss", path="/v1/hosts/g1/loss")
    yield Case("GET /v1/security-groups/{name}/counters", path="/v1/security-groups/r0-web/counters")
    yield Case("GET /v1/ports/{name}/drops", path=f"/v1/ports/{port_name(0, 0)}/drops")
    for label in ("first", "second"):
        yield Case("GET /v1/trace", path=f"/v1/trace?from={port_name(0, 1)}&to=192.0.2.1", label=label)
    yield Case("POST /v1/connectivity", {"ports": [port_name(0, 0), port_name(0, 1)]})
    yield Case("POST /v1/hosts/logs", {})


def _hosts() -> Iterator[Case]:
    for name in ("drain", "undrain"):
        yield Case(f"POST /v1/gateways/{name}", {"node": "g1", **_DRY})
    yield Case("POST /v1/gateways/move", {"router": "r0", "to": "g2", **_DRY})
    yield Case("POST /v1/gateways/rebalance", _DRY)
    yield Case("POST /v1/hosts/invite", {"host": "n2"})
    yield Case("POST /v1/hosts/remove", {"host": "g2", "force": True, **_DRY})
    yield Case("POST /v1/hosts/replace", {"old": "c1", "new": "n1", **_DRY}, is_refused=True)
    yield Case("POST /v1/hosts/restart", {"host": "c1", **_DRY}, is_refused=True)
    yield Case("POST /v1/hosts/move-leader", {"host": "c1", **_DRY}, is_refused=True)
    yield Case("POST /v1/databases", {"databases": "active-backup", **_DRY}, is_refused=True)
    yield Case("POST /v1/upgrade/hosts", {"host": "g1", **_DRY})
    yield Case("DELETE /v1/upgrade/hosts/{name}", path="/v1/upgrade/hosts/g1")
    yield from (Case(f"POST /v1/{name}", _DRY) for name in ("encryption", "ipsec/disable"))
    yield Case("POST /v1/ipsec/enable", _DRY, is_refused=True)
    yield Case("POST /v1/pause", {"reason": "benchmark"})
    yield Case("DELETE /v1/pause")
    yield Case("GET /v1/operations/{id}", path="/v1/operations/none", is_refused=True)
    yield Case("POST /v1/operations/{id}/abort", {}, "/v1/operations/none/abort", is_refused=True)
    yield Case("DELETE /v1/losses/{id}", path="/v1/losses/none", is_refused=True)


def _access() -> Iterator[Case]:
    yield Case("POST /v1/access", {"name": "reader", "role": "read"})
    yield Case("DELETE /v1/access/{name}", path="/v1/access/reader")
    yield Case("POST /v1/clients", {"name": "none", "request": "", "sources": []}, is_refused=True)
    for method, end, body in (
        ("GET", "", None),
        ("POST", "", {}),
        ("DELETE", "", None),
        ("POST", "/renew", {"request": ""}),
        ("POST", "/confirm", {}),
    ):
        yield Case(f"{method} /v1/clients/{{name}}{end}", body, f"/v1/clients/none{end}", is_refused=True)
