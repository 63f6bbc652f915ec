"""Which host may replace which, and which settings the successor inherits. Pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from ovenbird.model.cluster import Role
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.objects.kinds import Host
from ovenbird.model.problems import first_few
from ovenbird.model.records.operations import Kind, Operation, State

JOIN_OPTIONS = ("address", "roles", "uplinks")
"""The settings that `ovenbird join` determines."""
MACHINE_SETTINGS = ("tunnel_address", "underlay_interface", "chassis", "hostname", "chassis_macs")
"""Other settings that are valid for one machine only."""
INHERITED = tuple(name for name in Host.model_fields if name not in (*JOIN_OPTIONS, *MACHINE_SETTINGS))


def is_central(host: Host | None) -> bool:
    """Whether a host exists and has the role central."""
    return host is not None and Role.CENTRAL.value in host.roles


def check_succession(hosts: Mapping[str, Host], old: str, new: str) -> Host:
    """Return the settings of the old host. Raises UserError or Refused if the new host cannot replace it."""
    if old not in hosts:
        centrals = [name for name, host in hosts.items() if is_central(host)]
        hint = did_you_mean(old, centrals) + f"; if it has already been removed, run `ovenbird host add {new}`"
        raise UserError(f"the cluster has no host {old}", code="not_found", subject=old, hint=hint)
    if old == new:
        hint = f"to reinstall it under the same name, get a join command with `ovenbird host add {old}`"
        raise UserError(f"{old} cannot replace itself", subject=old, hint=hint)
    if not is_central(hosts[old]):
        hint = f"run `ovenbird host add {new}`, then `ovenbird host remove {old}`"
        raise Refused(f"{old} is not a central host", code="not_central", subject=old, hint=hint)
    check_successor(old, new, hosts.get(new))
    return hosts[old]


def check_successor(old: str, new: str, settings: Host | None) -> None:
    """Raise Refused if the successor has joined without the role central."""
    if settings is not None and not is_central(settings):
        hint = f"give {new} the role central with `ovenbird apply`, then run `ovenbird host replace {old} {new}`"
        message = f"{new} is already in the cluster, but is not a central host"
        raise Refused(message, code="not_central", subject=new, hint=hint)


def replacement_by(new: str, operations: Iterable[Operation]) -> Operation | None:
    """Return the running replacement whose successor has this name."""
    running = (each for each in operations if each.kind is Kind.REPLACE_HOST and each.state is State.RUNNING)
    return next((each for each in running if each.arguments.get("new") == new), None)


def join_command(token: str, old: Host) -> str:
    """Return the command that joins a machine with the roles and uplinks of the old host."""
    uplinks = [f"--uplink {physnet}={interface}" for physnet, interface in old.uplinks.items()]
    tunnel = ["--tunnel-address ADDRESS"] if old.tunnel_address else []
    return " ".join(["ovenbird join", token, "--roles", ",".join(old.roles), *uplinks, *tunnel])


def inherit(old: Host, new: Host, names: Iterable[str] = INHERITED) -> Host:
    """Return the new host with the old host's settings, except those that it has set or that it cannot have."""
    taken = {name: getattr(old, name) for name in names if _is_set(old, name) and not _is_set(new, name)}
    if old.bgp is not None and (Role.GATEWAY.value not in new.roles or new.uplinks.keys() & set(old.bgp.physnets)):
        taken.pop("bgp", None)
    if "bridges" in taken:
        taken["bridges"] = {physnet: name for physnet, name in old.bridges.items() if physnet in new.uplinks}
    if "bridge_mappings" in taken:
        taken["bridge_mappings"] = {net: name for net, name in old.bridge_mappings.items() if net not in new.uplinks}
    return new.model_copy(update=taken)


def after_rejoin(before: Host, joining: Host) -> Host:
    """Return the settings of a host that joins again under its name: those that `join` has no option for are kept."""
    return inherit(before, joining, (*INHERITED, *(MACHINE_SETTINGS if joining.address == before.address else ())))


def inherited(old: Host, new: Host) -> list[str]:
    """Return the names of the old host's settings that the successor has too."""
    return [name for name in INHERITED if _is_set(old, name) and getattr(old, name) == getattr(new, name)]


def not_inherited(old: Host, new: Host, ports: Collection[str], *, has_fencing: bool) -> Iterator[str]:
    """Yield what the successor lacks, and why. `ports` are the Ports whose `hosts` name the old host."""
    if roles := sorted(set(old.roles) - set(new.roles)):
        yield f"roles: it has joined without {', '.join(roles)}"
    if physnets := sorted(old.uplinks.keys() - new.uplinks.keys()):
        yield f"uplinks: it has joined without an uplink to {', '.join(physnets)}"
    for name in MACHINE_SETTINGS:
        if _is_set(old, name) and not (name == "tunnel_address" and new.tunnel_address):
            yield f"{name}: {getattr(old, name)} belongs to the old machine"
    for name in INHERITED:
        if _is_set(old, name) and getattr(old, name) != getattr(new, name):
            yield f"{name}: " + ("it has its own" if _is_set(new, name) else "not valid with its roles and uplinks")
    if ports:
        yield f"ports: `hosts` still names the old host in {first_few([f'Port/{port}' for port in sorted(ports)])}"
    if has_fencing:
        yield "fencing: if the old machine had a fence device, configure the new one with `ovenbird host fencing`"


def _is_set(host: Host, name: str) -> bool:
    return bool(getattr(host, name) != Host.model_fields[name].default)
