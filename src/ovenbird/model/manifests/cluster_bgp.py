"""The BGP section of `cluster.yaml`: conversion to and from its typed form, and rules that involve several fields.

Problems are (message, path, hint) tuples, to which `cluster_file.py` adds line numbers. Single fields are validated in
`cluster_fields.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any

from ovenbird.model.cluster import Bfd, Bgp, Neighbor, Role
from ovenbird.model.input.yaml import Path
from ovenbird.model.objects.cluster import BgpFields, HostFields

FieldProblem = tuple[str, Path, str]
"""Message, path of the field, hint."""


def bgp_from_fields(fields: BgpFields) -> Bgp:
    """Convert validated fields to `Bgp`."""
    return Bgp(
        asn=fields.asn,
        physnets=fields.physnets,
        neighbors=tuple(Neighbor(**dict(each)) for each in fields.neighbors),
        bfd=Bfd(**dict(fields.bfd)) if fields.bfd is not None else None,
    )


def render_bgp(bgp: Bgp) -> dict[str, Any]:
    """Convert `Bgp` to the fields of a cluster file."""
    return {
        "asn": bgp.asn,
        "physnets": list(bgp.physnets),
        "neighbors": [{name: value for name, value in asdict(each).items() if value} for each in bgp.neighbors],
        **({"bfd": asdict(bgp.bfd)} if bgp.bfd is not None else {}),
    }


def bgp_problems(at: int, host: HostFields) -> Iterator[FieldProblem]:
    """Yield the problems in the BGP settings of the host at index `at` of the file."""
    bgp, path = host.bgp, ("hosts", at, "bgp")
    if bgp is None:
        return
    if Role.GATEWAY.value not in host.roles:
        message = f"host {host.name} has 'bgp' but is not a gateway, so it has no routes to advertise"
        yield message, path, "add the role gateway, or remove 'bgp'"
    if not bgp.physnets:
        yield f"'bgp' of {host.name} lists no physical network", (*path, "physnets"), "for example, physnets: [routed]"
    if not bgp.neighbors:
        hint = "for example, neighbors: [{address: 10.0.0.1, asn: 64600}]"
        yield f"'bgp' of {host.name} has no neighbor to advertise routes to", (*path, "neighbors"), hint
    for index, physnet in enumerate(bgp.physnets):
        where: Path = (*path, "physnets", index)
        if physnet in bgp.physnets[:index]:
            yield f"physnet {physnet} is listed twice", where, "remove the duplicate"
        if physnet in host.uplinks:
            message = f"{host.name} lists {physnet} in both 'uplinks' and 'bgp'"
            yield message, where, "use either an uplink (layer 2) or BGP (routed)"
    yield from _neighbor_problems(path, host.name, host.address, [each.address for each in bgp.neighbors])


def _neighbor_problems(path: Path, name: str, own: str, addresses: Sequence[str]) -> Iterator[FieldProblem]:
    for index, address in enumerate(addresses):
        where = (*path, "neighbors", index, "address")
        if address == own:
            yield f"neighbor {address} is {name} itself", where, "use the address of the upstream router"
        if address in addresses[:index]:
            yield f"neighbor {address} is listed twice", where, "remove the duplicate"


def cross_host_bgp_problems(hosts: Sequence[HostFields]) -> Iterator[FieldProblem]:
    """Yield a problem for each physical network that one host routes to and another has an uplink to."""
    by_uplink = {physnet: host.name for host in reversed(hosts) for physnet in host.uplinks}
    for at, host in enumerate(hosts):
        for index, physnet in enumerate(host.bgp.physnets if host.bgp is not None else ()):
            other = by_uplink.get(physnet, host.name)
            if other != host.name:
                message = f"{host.name} routes to {physnet}, but {other} has an uplink to it"
                hint = "all hosts must reach a physical network the same way: by uplinks or by BGP"
                yield message, ("hosts", at, "bgp", "physnets", index), hint
