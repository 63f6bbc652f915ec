"""The Pacemaker resources as pcs(8) and crm(8) commands, for operators who configure them manually."""

import shlex
from collections.abc import Iterator, Mapping

from ovenbird.plan.pacemaker import resources as r
from ovenbird.plan.pacemaker.elements import Operation
from ovenbird.plan.pacemaker.site import Site


def pcs(site: Site, *, agent: str = r.AGENT, alone: bool) -> list[str]:
    """Return the commands for pcs 0.11. For `alone`, see `resources.merged`."""
    words = [["resource", "create", r.DATABASES, agent, *_pcs_operations(r.DATABASE_OPERATIONS)]]
    words[0] += ["meta", *_settings(r.DATABASE_META), "promotable", r.CLONE, *_settings(_without_promotable())]
    if site.address:
        operations = [*_pcs_operations(r.ADDRESS_OPERATIONS), "meta", *_settings(r.ADDRESS_META)]
        options = _settings(r.address_options(site))
        words += [
            ["resource", "create", r.ADDRESS, "ocf:heartbeat:IPaddr2", *options, *operations],
            ["constraint", "colocation", "add", r.ADDRESS, "with", "Promoted", r.CLONE, f"id={r.WITH_ACTIVE}"],
            ["constraint", "order", "promote", r.CLONE, "then", "start", r.ADDRESS, f"id={r.AFTER_ACTIVE}"],
        ]
    if alone:
        words.append(["property", "set", *_settings(r.PROPERTIES), "--force"])  # only pcs rejects the unit ms
    return [shlex.join(["pcs", *each]) for each in words]


def crm(site: Site, *, agent: str = r.AGENT, alone: bool) -> list[str]:
    """Return a single command for crmsh 4, which rejects the clone if it is added separately. See `pcs` for `alone`."""
    words = [
        ["primitive", r.DATABASES, agent, *_crm_operations(r.DATABASE_OPERATIONS), "meta", *_settings(r.DATABASE_META)],
        ["clone", r.CLONE, r.DATABASES, "meta", *_settings(r.CLONE_META)],
    ]
    if site.address:
        params = ["params", *_settings(r.address_options(site))]
        operations = [*_crm_operations(r.ADDRESS_OPERATIONS), "meta", *_settings(r.ADDRESS_META)]
        words += [
            ["primitive", r.ADDRESS, "ocf:heartbeat:IPaddr2", *params, *operations],
            ["colocation", r.WITH_ACTIVE, "inf:", r.ADDRESS, f"{r.CLONE}:Promoted"],
            ["order", r.AFTER_ACTIVE, "Mandatory:", f"{r.CLONE}:promote", f"{r.ADDRESS}:start"],
        ]
    if alone:
        words.append(["property", *_settings(r.PROPERTIES)])
    return ["\n".join(["crm configure load update - <<'END'", *map(shlex.join, words), "END"])]


def _settings(values: Mapping[str, str]) -> list[str]:
    return [f"{key}={value}" for key, value in values.items()]


def _without_promotable() -> dict[str, str]:
    """Return the clone's meta attributes without the one that `pcs ... promotable` sets itself."""
    return {key: value for key, value in r.CLONE_META.items() if key != "promotable"}


def _pcs_operations(operations: tuple[Operation, ...]) -> list[str]:
    return ["op", *(word for one in operations for word in _operation(one))]


def _crm_operations(operations: tuple[Operation, ...]) -> list[str]:
    return [word for one in operations for word in ("op", *_operation(one))]


def _operation(one: Operation) -> Iterator[str]:
    yield one.name
    yield f"interval={one.interval_s}s"
    yield f"timeout={one.timeout_s}s"
    if one.role:
        yield f"role={one.role}"
