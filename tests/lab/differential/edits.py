"""Random edits of a running site. Each takes one field, or one new object, from another generated site."""

import random
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from tests.lab.differential.reference import Packet, Reference
from tests.lab.differential.sites import CHOICES, DeclaredSite, Spec, site_of

OTHER_SITES = 12
FIXED = {"Port": ("network", "address", "mac", "holders"), "Network": ("cidr", "cidr6", "physnet", "vlan", "router")}
"""The guests and the upstream router were configured with these."""
NESTED = ("external", "gateways")


@dataclass(frozen=True, slots=True)
class Edit:
    key: tuple[str, str]
    field: str
    spec: Spec

    def applied_to(self, site: DeclaredSite) -> DeclaredSite:
        return DeclaredSite(site.objects | {self.key: self.spec}, site.guests)

    def __str__(self) -> str:
        return f"edit of {self.field} to {'/'.join(self.key)} {self.spec}"


def edits(site: DeclaredSite, dice: random.Random) -> list[Edit]:
    """Return one edit for each field of each kind, in random order. `apply` refuses some of them."""
    by_field = defaultdict[tuple[str, str], list[Edit]](list)
    for other in (site_of(dice.randbytes(CHOICES)) for _ in range(OTHER_SITES)):
        for edit in _towards(site, other):
            by_field[edit.key[0], edit.field].append(edit)
    for name, spec in site.of_kind("Router").items():
        if spec.get("gateways", {}).get("mode") == "active-active":
            three = spec | {"gateways": spec["gateways"] | {"active": 3}}
            by_field["Router", "active"].append(Edit(("Router", name), "gateways.active", three))
    return [dice.choice(group) for group in dice.sample(list(by_field.values()), len(by_field))]


def _towards(site: DeclaredSite, other: DeclaredSite) -> Iterator[Edit]:
    for key, theirs in other.objects.items():
        if (own := site.objects.get(key)) is None:
            yield from [Edit(key, "existence", theirs)] if key[0] != "Port" else ()
        elif key[0] != "ExternalNetwork" and own and theirs:
            for field, spec in _changed(own, theirs):
                yield from [Edit(key, field, spec)] if field not in FIXED.get(key[0], ()) else ()


def _changed(own: Spec, theirs: Spec) -> Iterator[tuple[str, Spec]]:
    for field in sorted(field for field in {*own, *theirs} if own.get(field) != theirs.get(field)):
        if field in NESTED and not (field in own and field in theirs):
            continue  # the upstream router has routes for the site as it is
        if field in NESTED:
            yield from (
                (f"{field}.{inner}", own | {field: spec}) for inner, spec in _changed(own[field], theirs[field])
            )
        else:
            others = {name: value for name, value in own.items() if name != field}
            yield field, others | ({field: theirs[field]} if field in theirs else {})


def is_allowed(packet: Packet, before: Reference, after: Reference) -> bool:
    """Whether a new connection like this one would still work, with the same server or a load balancer."""
    old, new = before.outcomes(packet), after.outcomes(packet)
    is_balanced = all("load balancer" in " ".join(each.path) for each in (*old, *new))
    is_same = {each.receiver for each in old} == {each.receiver for each in new}
    return all(each.is_answered for each in new) and (is_balanced or is_same)


def changes_udp_source(packet: Packet, before: Reference, after: Reference) -> bool:
    """Whether a UDP flow continues from a new address, as the manual says. Its client must then send first."""
    old, new = ({each.source for each in model.outcomes(packet)} for model in (before, after))
    return packet.protocol == "udp" and old != new


def is_named(packet: Packet, model: Reference, warnings: list[dict[str, Any]]) -> bool:
    """Whether a warning about connections names one of the packet's ends. One that names none covers its object."""
    outcomes = model.outcomes(packet)
    owners = [model.owner(address) for address in (packet.source, *(each.target for each in outcomes))]
    ports = {packet.sender, *owners, *(each.receiver for each in outcomes)} & model.ports.keys()
    ends = ports | {model.ports[port]["network"] for port in ports}
    for warning in warnings:
        if re.search("breaks|can stall", warning["message"]):
            named = set(re.findall(r"\w+", warning["message"])) & {*model.ports, *model.networks}
            balancer = model.site.objects.get(("LoadBalancer", warning["name"]), {})
            is_through = packet.target in (balancer.get("address"), balancer.get("address6"))
            if named & ends or (not named and (is_through or warning["name"] in map(model.router, ports))):
                return True
    return False
