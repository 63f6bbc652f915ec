"""Counts the addresses that a network can give to objects, and those that it has given. Pure."""

from ovenbird.model.addresses import is_outside_ranges
from ovenbird.model.objects.kinds import ExternalNetwork, Key, Port
from ovenbird.model.replies import Reply
from ovenbird.plan.admission.allocation import allocation_ranges, pool_of
from ovenbird.plan.objects.index_terms import ADDRESS, claims_of
from ovenbird.plan.objects.inventory import InventoryView

NETWORK_KINDS = "ExternalNetwork", "Network"


class PoolUsage(Reply):
    """The IPv4 addresses of a network's subnet, or of an external network's pool."""

    used: int
    total: int


def pool_usage(view: InventoryView, network: Key) -> PoolUsage:
    """Return the usage of one network."""
    external = view.spec(ExternalNetwork, network.name)
    ranges = pool_of(external) if external else allocation_ranges(Port(network=network.name), view)[1]
    owners = filter(None, map(view.get, (network, *view.users(network), *view.probing_balancers(network))))
    claimed = {term[2] for owner in owners for term in claims_of(owner) if term[:2] == (ADDRESS, network)}
    used = sum(isinstance(address, int) and not is_outside_ranges(ranges, address) for address in claimed)
    total = end = 0
    for first, last in sorted(ranges):  # they may overlap
        total, end = total + max(0, last + 1 - max(first, end)), max(end, last + 1)
    return {"used": used, "total": total}


def all_pools(view: InventoryView) -> dict[str, PoolUsage]:
    """Return the usage of every network by its name."""
    keys = (Key(kind, name) for kind in NETWORK_KINDS for name in view.of_kind(kind))
    return {key.name: view.memoized(pool_usage, key) for key in keys}
