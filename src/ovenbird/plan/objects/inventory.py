"""The desired state with incrementally updated indexes, and a cheap draft of a modified state.

`Inventory` is the desired state. `Draft` is an inventory plus changes that have not been accepted yet. A draft holds
only the differences, so trying one changed port among 10,000 takes microseconds, and a rejected file leaves nothing
behind.

Both implement `InventoryView`. The cost of a query is proportional to its result; no query scans all objects. An index
holds every claimant of an IP or MAC address, so conflicts are visible and the order of updates does not matter. This
module validates nothing; see `ovenbird.plan.admission.admit`.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from functools import lru_cache
from typing import Protocol, cast

from ovenbird.model.addresses import Range, parse_address
from ovenbird.model.objects.kinds import Declared, Key, Network, Port, Spec
from ovenbird.plan.objects.index_terms import (
    ADDRESS,
    GROUPED,
    MAC,
    MEMBER,
    NAT_KINDS,
    PEER,
    PROBING,
    SEGMENT,
    TRANSLATED,
    USER,
    VLAN_BACKED,
    WITH_DEFAULT,
    WITH_MEMBERS,
    Term,
    claims_of,
    terms_of,
    translated_candidates,
)

_BLOCK_BITS = 12
_BLOCK = 1 << _BLOCK_BITS
"""Number of addresses in each bitmap used to find a free address: one Python int of 512 bytes."""


class InventoryView(Protocol):
    """Read access to the desired state. Callers must not modify the results."""

    def get(self, key: Key) -> Declared | None:
        """Return the object, or None."""

    def spec[S: Spec](self, kind: type[S], name: str | None) -> S | None:
        """Return the object's spec with its own type, or None."""

    def of_kind(self, kind: str) -> Mapping[str, Declared]:
        """Return every object of a kind by name."""

    def users(self, key: Key) -> AbstractSet[Key]:
        """Return the objects that refer to this one directly, whether or not it exists."""

    def address_owners(self, network: Key, address: int) -> AbstractSet[Key]:
        """Return every claimant of an address of a Network or ExternalNetwork, its gateway included."""

    def address_owner(self, network: Key, address: str) -> Key | None:
        """Return the owner of an address in a Network or ExternalNetwork. The network owns its gateway address."""

    def mac_owners(self, mac: str) -> AbstractSet[Key]:
        """Return every claimant of a MAC address (lower case)."""

    def mac_owner(self, mac: str) -> Key | None:
        """Return the owner of a MAC address (lower case)."""

    def probing_balancers(self, network: Key) -> AbstractSet[Key]:
        """Return the LoadBalancers that health check targets in a Network."""

    def grouped_ports(self, network: Key) -> AbstractSet[Key]:
        """Return the Ports of a Network that name security groups of their own."""

    def networks_with_group(self, group: str) -> AbstractSet[Key]:
        """Return the Networks that have a security group as their default, or a port that names it."""

    def groups_with_peer(self, group: str) -> AbstractSet[Key]:
        """Return the SecurityGroups whose rules name a group as a peer, which may include that group."""

    def memoized[A: Hashable, R](self, compute: Callable[[InventoryView, A], R], argument: A) -> R:
        """Return the result of a function, which is kept until an object changes."""

    def lowest_free(self, network: Key, ranges: Iterable[Range]) -> int | None:
        """Return the first unclaimed address, searching the ranges in order."""

    def networks_of(self, router: str) -> list[Declared]:
        """Return the Networks attached to a router, sorted by name."""

    def floating_ips_of(self, router: str) -> list[Declared]:
        """Return the FloatingIPs of the ports behind a router, sorted by name."""

    def load_balancers_of(self, router: str) -> list[Declared]:
        """Return the LoadBalancers with a target behind a router, sorted by name."""

    def networks_on(self, physnet: str, vlan: int | None) -> AbstractSet[Key]:
        """Return the ExternalNetworks and Networks on a VLAN of a physical network (None for untagged)."""

    def physnets_of(self, router: str) -> frozenset[str]:
        """Return the physical networks of the VLAN networks that are attached to a router."""


class _Indexed(ABC):
    """Implements the queries and index maintenance on top of abstract storage for objects, indexes and bitmaps."""

    _results: dict[tuple[object, Hashable], object]

    @abstractmethod
    def get(self, key: Key) -> Declared | None: ...

    @abstractmethod
    def of_kind(self, kind: str) -> Mapping[str, Declared]: ...

    @abstractmethod
    def _members(self, term: Term) -> AbstractSet[Key]: ...

    @abstractmethod
    def _store(self, key: Key, declared: Declared | None) -> None: ...

    @abstractmethod
    def _add(self, term: Term, key: Key) -> None: ...

    @abstractmethod
    def _discard(self, term: Term, key: Key) -> None: ...

    @abstractmethod
    def _bitmap(self, block: tuple[Key, int]) -> int: ...

    @abstractmethod
    def _set_bitmap(self, block: tuple[Key, int], bits: int) -> None: ...

    # Index maintenance.

    def put(self, declared: Declared) -> None:
        """Add an object, or replace the object with the same key."""
        self._replace(declared.key, declared)

    def remove(self, key: Key) -> None:
        """Remove an object; unknown ones are ignored."""
        self._replace(key, None)

    def _replace(self, key: Key, new: Declared | None) -> None:
        old = self.get(key)
        if old is new:
            return
        self._results.clear()
        if old is None and new is not None and key[0] not in NAT_KINDS:
            self._insert(key, new)
            return
        if old and new and old.spec is new.spec:
            # Only the assignment differs, so the references and the translated ports stay the same.
            ports, before, after = set[Key](), claims_of(old), claims_of(new)
        else:
            ports, before, after = translated_candidates(key, old, new), terms_of(old), terms_of(new)
        for port in ports:
            self._index_translated(port, present=False)
        self._store(key, new)
        for term in before:
            if term not in after:
                self._discard(term, key)
                self._sync(term)
        for term in after:
            if term not in before:
                self._add(term, key)
                self._sync(term)
        for port in ports:
            self._index_translated(port, present=True)

    def _insert(self, key: Key, new: Declared) -> None:
        """Add an object with a new key, which has no old index entries to remove."""
        self._store(key, new)
        for term in terms_of(new):
            self._add(term, key)
            if term[0] is ADDRESS:
                self._mark_used(term)
            elif term[0] is MEMBER:
                self._sync(term)
        if key[0] == "Port":
            self._index_translated(key, present=True)

    def assign(
        self, key: Key, declared: Declared, space: Key, address: int, *, took_address: bool, took_mac: bool
    ) -> None:
        """Store an object whose only change is a newly allocated IP address, MAC address, or both."""
        self._results.clear()
        self._store(key, declared)
        if took_mac:
            self._add((MAC, declared.assigned.mac), key)
        if took_address:
            term = (ADDRESS, space, address)
            self._add(term, key)
            self._mark_used(term)

    def reserve(self, space: Key, address: int) -> None:
        """Prevent `lowest_free` from returning an address, although no object has it."""
        self._mark_used((ADDRESS, space, address))

    def _mark_used(self, term: Term) -> None:
        """Mark an address as used."""
        _, space, number = cast("tuple[str, Key, int]", term)
        block = (space, number >> _BLOCK_BITS)
        self._set_bitmap(block, self._bitmap(block) | 1 << (number & (_BLOCK - 1)))

    def _index_translated(self, port: Key, *, present: bool) -> None:
        """Update the per-network index of the ports that have a floating IP or are load balancer targets."""
        declared = self.get(port)
        if declared is None or not isinstance(declared.spec, Port):
            return
        if self._members((USER, port)):
            change = self._add if present else self._discard
            change((TRANSLATED, Key("Network", declared.spec.network)), port)

    def _sync(self, term: Term) -> None:
        """Update the networks of a group, or the bitmap of used addresses, after the members of a term have changed."""
        if term[0] == MEMBER:
            _, group, network = cast("tuple[str, str, Key]", term)
            (self._add if self._members(term) else self._discard)((WITH_MEMBERS, group), network)
        if term[0] != ADDRESS:
            return
        _, space, number = cast("tuple[str, Key, int]", term)
        block, bit = (space, number >> _BLOCK_BITS), 1 << (number & (_BLOCK - 1))
        bits = self._bitmap(block)
        self._set_bitmap(block, bits | bit if self._members(term) else bits & ~bit)

    # Queries.

    def spec[S: Spec](self, kind: type[S], name: str | None) -> S | None:
        declared = self.get(Key(kind.__name__, name)) if name else None
        return declared.spec if declared and isinstance(declared.spec, kind) else None

    def users(self, key: Key) -> AbstractSet[Key]:
        return self._members((USER, key))

    def address_owners(self, network: Key, address: int) -> AbstractSet[Key]:
        return self._members((ADDRESS, network, address))

    def address_owner(self, network: Key, address: str) -> Key | None:
        return min(self.address_owners(network, parse_address(address)), default=None)

    def mac_owners(self, mac: str) -> AbstractSet[Key]:
        return self._members((MAC, mac))

    def mac_owner(self, mac: str) -> Key | None:
        return min(self.mac_owners(mac), default=None)

    def probing_balancers(self, network: Key) -> AbstractSet[Key]:
        return self._members((PROBING, network))

    def grouped_ports(self, network: Key) -> AbstractSet[Key]:
        return self._members((GROUPED, network))

    def networks_with_group(self, group: str) -> AbstractSet[Key]:
        return self._members((WITH_MEMBERS, group)) | self._members((WITH_DEFAULT, group))

    def groups_with_peer(self, group: str) -> AbstractSet[Key]:
        return self._members((PEER, group))

    def memoized[A: Hashable, R](self, compute: Callable[[InventoryView, A], R], argument: A) -> R:
        if (compute, argument) not in self._results:
            self._results[compute, argument] = compute(self, argument)
        return cast("R", self._results[compute, argument])

    def networks_on(self, physnet: str, vlan: int | None) -> AbstractSet[Key]:
        return self._members((SEGMENT, physnet, vlan))

    def physnets_of(self, router: str) -> frozenset[str]:
        found = (self.spec(Network, key.name) for key in self._members((VLAN_BACKED, router)))
        return frozenset(spec.physnet for spec in found if spec is not None and spec.physnet is not None)

    def lowest_free(self, network: Key, ranges: Iterable[Range]) -> int | None:
        for first, last in ranges:
            for block in range(first >> _BLOCK_BITS, (last >> _BLOCK_BITS) + 1):
                base = block << _BLOCK_BITS
                wanted = _bits(max(first - base, 0), min(last - base, _BLOCK - 1))
                if free := wanted & ~self._bitmap((network, block)):
                    return base + (free & -free).bit_length() - 1
        return None

    def networks_of(self, router: str) -> list[Declared]:
        return list(self._existing(self.users(Key("Router", router))))

    def floating_ips_of(self, router: str) -> list[Declared]:
        return self._translating(router, "FloatingIP")

    def load_balancers_of(self, router: str) -> list[Declared]:
        return self._translating(router, "LoadBalancer")

    def _translating(self, router: str, kind: str) -> list[Declared]:
        ports = (port for network in self.users(Key("Router", router)) for port in self._members((TRANSLATED, network)))
        return list(self._existing({user for port in ports for user in self.users(port) if user.kind == kind}))

    def _existing(self, keys: Iterable[Key]) -> Iterator[Declared]:
        return (declared for key in sorted(keys) if (declared := self.get(key)))


@lru_cache(256)
def _bits(low: int, high: int) -> int:
    """Return the number in which the bits from `low` to `high` are set."""
    return ((1 << (high + 1)) - 1) & ~((1 << low) - 1)


_EMPTY: frozenset[Key] = frozenset()
_Members = dict[Term, Key | set[Key]]
"""The objects under each index key. Most addresses have one owner, so a set is created only for the second."""


def _add_member(members: _Members, term: Term, key: Key) -> None:
    found = members.setdefault(term, key)
    if found is key:
        return
    if isinstance(found, set):
        found.add(key)
    elif found != key:
        members[term] = {found, key}


def _discard_member(members: _Members, term: Term, key: Key) -> None:
    found = members.get(term)
    if isinstance(found, set):
        found.discard(key)
    if found == key or not found:
        members.pop(term, None)


class Inventory(_Indexed):
    """The desired state. It has one writer, and readers must not keep results across a change."""

    def __init__(self, objects: Iterable[Declared] = ()) -> None:
        self._kinds: dict[str, dict[str, Declared]] = {}
        self._terms: _Members = {}
        self._bitmaps: dict[tuple[Key, int], int] = {}
        self._results = {}
        self.version = 0
        """Incremented for each object that is stored or removed."""
        for declared in objects:
            self.put(declared)

    def copy(self) -> Inventory:
        """Return an independent inventory with the same objects. The cost is linear in their number."""
        other = Inventory()
        other._kinds = {kind: objects.copy() for kind, objects in self._kinds.items()}
        other._terms = {term: keys.copy() if isinstance(keys, set) else keys for term, keys in self._terms.items()}
        other._bitmaps, other.version = self._bitmaps.copy(), self.version
        return other

    def __len__(self) -> int:
        return sum(map(len, self._kinds.values()))

    def __iter__(self) -> Iterator[Declared]:
        for objects in self._kinds.values():
            yield from objects.values()

    def get(self, key: Key) -> Declared | None:
        """Return the object, or None."""
        objects = self._kinds.get(key[0])
        return objects.get(key[1]) if objects else None

    def of_kind(self, kind: str) -> Mapping[str, Declared]:
        """Return every object of a kind by name."""
        return self._kinds.get(kind, {})

    def _store(self, key: Key, declared: Declared | None) -> None:
        self.version += 1
        if declared:
            self._kinds.setdefault(key.kind, {})[key.name] = declared
        else:
            del self._kinds[key.kind][key.name]

    def _members(self, term: Term) -> AbstractSet[Key]:
        found = self._terms.get(term)
        if found is None:
            return _EMPTY
        return found if isinstance(found, set) else {found}

    def _add(self, term: Term, key: Key) -> None:
        _add_member(self._terms, term, key)

    def _discard(self, term: Term, key: Key) -> None:
        _discard_member(self._terms, term, key)

    def _bitmap(self, block: tuple[Key, int]) -> int:
        return self._bitmaps.get(block, 0)

    def _set_bitmap(self, block: tuple[Key, int], bits: int) -> None:
        if bits:
            self._bitmaps[block] = bits
        else:
            self._bitmaps.pop(block, None)


class Draft(_Indexed):
    """A base inventory plus changes. The draft only reads the base, which must not change while the draft is in use."""

    def __init__(self, base: Inventory, changes: Mapping[Key, Declared | None] | None = None) -> None:
        """In `changes`, None removes an object."""
        self._base = base
        self._changed: dict[Key, Declared | None] = {}
        self._added: _Members = {}
        self._removed: dict[Term, set[Key]] = {}
        self._bitmaps: dict[tuple[Key, int], int] = {}
        self._results = {}
        for key, declared in (changes or {}).items():
            self._replace(key, declared)

    def get(self, key: Key) -> Declared | None:
        """Return the draft's version of the object, or None."""
        return self._changed[key] if key in self._changed else self._base.get(key)

    def of_kind(self, kind: str) -> Mapping[str, Declared]:
        """Return every object of a kind by name.

        The result is a copy, so the cost is linear in the number of objects.
        """
        objects = dict(self._base.of_kind(kind))
        for key, declared in self._changed.items():
            if key.kind == kind:
                objects.pop(key.name, None)
                if declared:
                    objects[key.name] = declared
        return objects

    def _store(self, key: Key, declared: Declared | None) -> None:
        self._changed[key] = declared

    def _members(self, term: Term) -> AbstractSet[Key]:
        base, found = self._base._members(term), self._added.get(term)
        if removed := self._removed.get(term):
            base = base - removed
        if found is None:
            return base
        added = found if isinstance(found, set) else {found}
        return base | added if base else added

    def _add(self, term: Term, key: Key) -> None:
        if removed := self._removed.get(term):
            removed.discard(key)
        if key not in self._base._members(term):
            _add_member(self._added, term, key)

    def _discard(self, term: Term, key: Key) -> None:
        _discard_member(self._added, term, key)
        if key in self._base._members(term):
            self._removed.setdefault(term, set()).add(key)

    def _bitmap(self, block: tuple[Key, int]) -> int:
        bits = self._bitmaps.get(block)
        return self._base._bitmap(block) if bits is None else bits

    def _set_bitmap(self, block: tuple[Key, int], bits: int) -> None:
        self._bitmaps[block] = bits
