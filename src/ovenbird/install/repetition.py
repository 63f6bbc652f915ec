"""Compares the options of a repeated `init` or `join` with the settings that the host has."""

from collections.abc import Iterator, Mapping
from typing import Any

from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import Problem, Refused


def check_repetition(cluster: Cluster, own: str, given: Mapping[str, Any], *, is_init: bool, is_adopted: bool) -> None:
    """Raise Refused if an option that was given would have no effect. `given` has them by their parameters' names."""
    host = cluster.host(own)
    if host is None:
        return
    problems = list(_differences(cluster, host, given, is_init=is_init))
    if given.get("adopt") and not is_adopted:
        problems.append(Problem(message=f"--adopt: {own} has entered the cluster without an adoption"))
    if given.get("prints"):
        problems.append(Problem(message="--print: it shows the commands only before the cluster exists"))
    if problems:
        raise Refused(
            f"{own} is already in cluster {cluster.name}, with other settings; nothing was changed",
            code="other_settings",
            subject=own,
            problems=problems,
            hint="omit these options, or change the settings as `ovenbird docs change-configuration` describes",
        )


def _differences(cluster: Cluster, host: Host, given: Mapping[str, Any], *, is_init: bool) -> Iterator[Problem]:
    has_virtual_ip = is_init and cluster.is_active_backup
    settings = {
        "cluster_name": ("--cluster", cluster.name),
        "databases": ("--databases", cluster.databases),
        "name": ("--name", host.name),
        "address": ("--address", cluster.address if has_virtual_ip else host.address),
        "host_address": ("--host-address", host.address),
        "tunnel_address": ("--tunnel-address", host.endpoint),
        "chassis": ("--chassis", host.chassis_name),
        "roles": ("--roles", ",".join(sorted(role.value for role in host.roles))),
    }
    wanted = {**given, "roles": ",".join(sorted(set(given.get("roles", ()))))}
    for name, (option, value) in settings.items():
        if wanted.get(name) and wanted[name] != value:
            yield Problem(message=f"{option} {wanted[name]}: it is {value}")
    for physnet, interface in given.get("uplinks", {}).items():
        if host.uplinks.get(physnet) != interface:
            has = f"it is {host.uplinks[physnet]}" if physnet in host.uplinks else f"there is no uplink to {physnet}"
            yield Problem(message=f"--uplink {physnet}={interface}: {has}")
    if given.get("load_balancer") and not cluster.load_balancer:
        yield Problem(message="--load-balancer: the cluster does not use one")
    if given.get("accept_risk") and cluster.is_active_backup and not (cluster.accepted_risk or cluster.witness):
        yield Problem(message="--accept-risk: the cluster has not accepted it")
