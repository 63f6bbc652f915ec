"""Prevents the allocation of external addresses that other machines use. Pure.

Admission cannot send probes. If it selects an address that has not been probed, it raises `ProbeRequired`. The caller
then has gateways probe the address (`api/objects/address_conflicts.py`) and retries with the results. An address that
the user specified is never probed.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from ovenbird.model.addresses import format_address, parse_address
from ovenbird.model.errors import Problem, Refused
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, FloatingIP, Key, LoadBalancer
from ovenbird.model.problems import first_few
from ovenbird.plan.admission.allocation import pool_of
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.inventory import Draft

SPARES = 16
"""Extra addresses to probe in case the selected ones are taken. More are probed if many have been taken."""
_KINDS = frozenset(("Router", "FloatingIP", "LoadBalancer"))


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeResults:
    """The results of probing the addresses of external networks, keyed by network name."""

    is_free: Mapping[str, Mapping[int, bool]] = field(default_factory=dict)
    given_up: Mapping[str, str] = field(default_factory=dict)
    """Why probing has stopped; "" if there is no link to probe on."""

    def taken(self, network: str) -> list[int]:
        """Return the addresses that other machines answer for."""
        return sorted(address for address, is_free in self.is_free.get(network, {}).items() if not is_free)

    def merged(self, newer: ProbeResults) -> ProbeResults:
        """Return these results combined with newer ones."""
        is_free = {name: {**self.is_free.get(name, {}), **known} for name, known in newer.is_free.items()}
        return ProbeResults(is_free={**self.is_free, **is_free}, given_up={**self.given_up, **newer.given_up})


@dataclass(frozen=True, slots=True)
class Candidates:
    """The addresses of one external network to probe, in order of preference."""

    name: str
    network: ExternalNetwork
    addresses: tuple[int, ...]


class ProbeRequired(Refused):
    """Addresses must be probed before they can be allocated."""

    def __init__(self, wanted: Iterable[Candidates]) -> None:
        super().__init__("external addresses must be probed before they are allocated")
        self.wanted = tuple(wanted)


def prepare(draft: Draft, keys: Iterable[Key], probed: ProbeResults) -> list[Declared]:
    """Reserve the taken addresses before allocation, and return the objects that need an external address."""
    for name in probed.is_free:
        for address in probed.taken(name):
            draft.reserve(Key("ExternalNetwork", name), address)
    objects = (declared for key in keys if key.kind in _KINDS and (declared := draft.get(key)))
    return [each for each in objects if not all(address for _, address in _external_addresses(each))]


def check(draft: Draft, pending: Iterable[Declared], probed: ProbeResults) -> list[Problem]:
    """Return warnings about the addresses allocated to the objects from `prepare`.

    Raises `ProbeRequired`, after which the draft is no longer usable.
    """
    chosen: dict[str, list[int]] = {}
    for before in pending:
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
    return [(port.network, port.address) for port in gateway_ports_of(declared)]


def _spares(draft: Draft, name: str, network: ExternalNetwork, probed: ProbeResults) -> Iterator[int]:
    key, pool = Key("ExternalNetwork", name), pool_of(network)
    for _ in range(SPARES + 3 * len(probed.taken(name))):
        if (address := draft.lowest_free(key, pool)) is None:
            return
        draft.reserve(key, address)
        yield address


def _warnings(name: str, unprobed: list[int], probed: ProbeResults) -> Iterator[Problem]:
    if taken := probed.taken(name):
        message = f"skipped addresses that other machines answer for: {_listed(taken)}"
        hint = "set a `pool` that excludes the addresses of other machines"
        yield Problem(message=message, kind="ExternalNetwork", name=name, hint=hint)
    if unprobed and (why := probed.given_up.get(name)):
        message = f"allocated without checking for address conflicts ({why}): {_listed(unprobed)}"
        hint = "`ovenbird status` will report any conflict once a gateway can probe"
        yield Problem(message=message, kind="ExternalNetwork", name=name, hint=hint)


def _listed(addresses: Iterable[int]) -> str:
    return first_few([format_address(address) for address in addresses])
