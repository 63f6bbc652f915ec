"""Keeps allocation away from external addresses that other machines use. Pure.

Admission cannot probe. Where it has chosen an address that nobody has probed, it raises `Unprobed`; the caller has
gateways probe (`api/free_addresses.py`) and asks again with the results. An address that a user wrote is never probed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from ovenbird.model.addresses import format_address, parse_address
from ovenbird.model.errors import Problem, Refused
from ovenbird.model.objects import Declared, ExternalNetwork, FloatingIP, Key, LoadBalancer
from ovenbird.model.problems import first_few
from ovenbird.plan.admission.allocation import pool_of
from ovenbird.plan.declared.gateway_ports import gateway_ports_of
from ovenbird.plan.declared.inventory import Draft

SPARES = 16
"""Further addresses to probe, in case that the chosen ones are taken; more where many were."""
_KINDS = frozenset(("Router", "FloatingIP", "LoadBalancer"))


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeResults:
    """What is known of external networks' addresses; everything is by the network's name."""

    is_free: Mapping[str, Mapping[int, bool]] = field(default_factory=dict)
    given_up: Mapping[str, str] = field(default_factory=dict)
    """Why no more can be probed; "" where there is nothing to probe on."""

    def taken(self, network: str) -> list[int]:
        """Return the addresses that other machines answer for."""
        return sorted(address for address, is_free in self.is_free.get(network, {}).items() if not is_free)

    def merged(self, newer: ProbeResults) -> ProbeResults:
        """Return what both know."""
        is_free = {name: {**self.is_free.get(name, {}), **known} for name, known in newer.is_free.items()}
        return ProbeResults(is_free={**self.is_free, **is_free}, given_up={**self.given_up, **newer.given_up})


@dataclass(frozen=True, slots=True)
class Candidates:
    """Addresses of one external network that should be probed, the most wanted first."""

    name: str
    network: ExternalNetwork
    addresses: tuple[int, ...]


class ProbeRequired(Refused):
    """Addresses must be probed before they can be allocated."""

    def __init__(self, wanted: Iterable[Candidates]) -> None:
        super().__init__("external addresses must be probed before they are allocated")
        self.wanted = tuple(wanted)


def prepare(draft: Draft, keys: Iterable[Key], probed: ProbeResults) -> list[Declared]:
    """Reserve the taken addresses before allocation; return the objects that lack an external address."""
    for name in probed.is_free:
        for address in probed.taken(name):
            draft.reserve(Key("ExternalNetwork", name), address)
    objects = (declared for key in keys if key.kind in _KINDS and (declared := draft.get(key)))
    return [each for each in objects if not all(address for _, address in _external_addresses(each))]


def check(draft: Draft, lacking: Iterable[Declared], probed: ProbeResults) -> list[Problem]:
    """Return warnings about what was allocated to the objects of `prepare`. Raises `Unprobed`, and spoils the draft."""
    chosen: dict[str, list[int]] = {}
    for before in lacking:
        after = _external_addresses(draft.get(before.key) or before)
        for (name, had), (_, address) in zip(_external_addresses(before), after, strict=True):
            if address and not had:
                chosen.setdefault(name, []).append(parse_address(address))
    unprobed = {name: sorted(set(each) - probed.is_free.get(name, {}).keys()) for name, each in chosen.items()}
    wanted = [
        Candidates(name, network, (*addresses, *_spares(draft, name, network, probed)))
        for name, addresses in unprobed.items()
        if addresses and name not in probed.given_up and (network := draft.spec(ExternalNetwork, name))
    ]
    if wanted:
        raise ProbeRequired(wanted)
    return [warning for name, addresses in unprobed.items() for warning in _warnings(name, addresses, probed)]


def _external_addresses(declared: Declared) -> list[tuple[str, str]]:
    if isinstance(declared.spec, FloatingIP | LoadBalancer):
        return [(declared.spec.network, declared.assigned.address)]
    return [(leg.network, leg.address) for leg in gateway_ports_of(declared)]


def _spares(draft: Draft, name: str, network: ExternalNetwork, probed: ProbeResults) -> Iterator[int]:
    key, pool = Key("ExternalNetwork", name), pool_of(network)
    for _ in range(SPARES + 3 * len(probed.taken(name))):
        if (address := draft.lowest_free(key, pool)) is None:
            return
        draft.reserve(key, address)
        yield address


def _warnings(name: str, unprobed: list[int], probed: ProbeResults) -> Iterator[Problem]:
    if taken := probed.taken(name):
        message = f"not allocated, because other machines answer there: {_listed(taken)}"
        hint = "declare a `pool` without the addresses of other machines"
        yield Problem(message=message, kind="ExternalNetwork", name=name, hint=hint)
    if unprobed and (why := probed.given_up.get(name)):
        message = f"allocated without a check for other machines ({why}): {_listed(unprobed)}"
        hint = "`ovenbird status` reports a conflict once a gateway probes"
        yield Problem(message=message, kind="ExternalNetwork", name=name, hint=hint)


def _listed(addresses: Iterable[int]) -> str:
    return first_few([format_address(address) for address in addresses])
