"""Ovenbird's Pacemaker resources and constraints, as CIB elements.

`merged` adds them to a CIB that may contain other resources. It is idempotent, and never modifies those resources or
settings that operators have added to ours.
"""

from collections.abc import Iterator
from xml.etree.ElementTree import Element, SubElement, tostring

from ovenbird.plan.pacemaker import fencing
from ovenbird.plan.pacemaker.elements import (
    Operation,
    add_pairs,
    changed,
    primitive_of,
    put,
    section_of,
    set_properties,
)
from ovenbird.plan.pacemaker.site import Site

AGENT = "ocf:ovenbird:databases"
DATABASES = "ovenbird-databases"
CLONE = "ovenbird-databases-clone"
ADDRESS = "ovenbird-address"
WITH_ACTIVE = "ovenbird-address-with-active"
AFTER_ACTIVE = "ovenbird-address-after-active"
ON_CENTRALS = "ovenbird-databases-on-central-hosts"
REMOVED_FROM = "ovenbird-removed-from-"
"""With a host's name: the ban that `packaging/debian/prerm` adds."""

DATABASE_OPERATIONS = (
    Operation("start", 120),
    Operation("promote", 60),
    Operation("demote", 60),
    Operation("stop", 60),
    Operation("monitor", 20, 2, "Promoted"),
    Operation("monitor", 20, 5, "Unpromoted"),
)
ADDRESS_OPERATIONS = (Operation("start", 20), Operation("stop", 20), Operation("monitor", 20, 5))

# Failures expire after a minute. Otherwise one failed start would ban a host until an operator cleans it up.
DATABASE_META = {"failure-timeout": "60s", "priority": "1", "resource-stickiness": "100"}
CLONE_META = {"promotable": "true", "promoted-max": "1", "interleave": "true"}
ADDRESS_META = {"failure-timeout": "60s"}

# Without a delay, a new DC can find its own CIB updates pending, and then sleeps for a second before the failover.
PROPERTIES = {"no-quorum-policy": "stop", "stonith-enabled": "false", "transition-delay": "100ms"}
"""Default cluster properties of a Pacemaker that runs only Ovenbird. Values set by operators are kept."""


def address_options(site: Site) -> dict[str, str]:
    """Return the IPaddr2 parameters. The agent detects the interface, because its name differs between hosts."""
    return {"ip": site.address, "cidr_netmask": str(site.prefix_length)}


def merged(cib: str, site: Site, *, agent: str = AGENT, alone: bool) -> str:
    """Return the CIB with Ovenbird's resources, or the identical text if nothing changes.

    `alone` means that Pacemaker was set up only for Ovenbird, which then also manages the cluster properties.
    """

    def add(configuration: Element) -> None:
        resources, constraints = (section_of(configuration, name) for name in ("resources", "constraints"))
        wanted = [_databases(agent), *([_address(site)] if site.address else [])]
        _reconcile_section(resources, wanted)
        placed = [] if alone else [_only_on_central_hosts(site)]
        _reconcile_section(constraints, [*placed, *(_address_constraints() if site.address else ())])
        if alone:
            _set_properties(section_of(configuration, "crm_config"))
            fencing.reconcile_fencing(configuration, site)

    return changed(cib, add)


def promotion_ban(host: str, until: str) -> str:
    """Return a constraint that bans a host from the promoted role until a time such as `2026-12-24 10:00:00Z`.

    The constraint from `crm_resource --ban --promoted --lifetime` would also stop the replica, because for a constraint
    with a rule Pacemaker uses the rule's role, not the constraint's. `crm_resource --clear` removes either kind.
    """
    name = f"cli-ban-{CLONE}-on-{host}"
    constraint = Element("rsc_location", {"id": name, "rsc": CLONE})
    rule = {"id": f"{name}-rule", "role": "Promoted", "score": "-INFINITY", "boolean-op": "and"}
    there = SubElement(constraint, "rule", rule)
    named = {"attribute": "#uname", "operation": "eq", "value": host, "type": "string"}
    SubElement(there, "expression", {"id": f"{name}-host", **named})
    SubElement(there, "date_expression", {"id": f"{name}-until", "operation": "lt", "end": until})
    return tostring(constraint, encoding="unicode")


def without_our_resources(cib: str) -> str:
    """Return the CIB without Ovenbird's resources, or the identical text if it has none."""

    def remove(configuration: Element) -> None:
        for section in (section for name in ("constraints", "resources") for section in configuration.iter(name)):
            for each in [each for each in section if _is_ours(each) or each.get("id", "").startswith(REMOVED_FROM)]:
                section.remove(each)

    return changed(cib, remove)


def without_removal_ban(cib: str, host: str) -> str:
    """Return the CIB without the ban from the removal of a host's package, or the identical text if it has none."""

    def remove(configuration: Element) -> None:
        for section in configuration.iter("constraints"):
            for each in [each for each in section if each.get("id") == REMOVED_FROM + host]:
                section.remove(each)

    return changed(cib, remove)


def _databases(agent: str) -> Element:
    clone = Element("clone", id=CLONE)
    clone.append(primitive_of(DATABASES, agent, {}, DATABASE_META, DATABASE_OPERATIONS))
    add_pairs(clone, "meta_attributes", CLONE_META)
    return clone


def _address(site: Site) -> Element:
    return primitive_of(ADDRESS, "ocf:heartbeat:IPaddr2", address_options(site), ADDRESS_META, ADDRESS_OPERATIONS)


def _address_constraints() -> Iterator[Element]:
    """Yield the constraints that keep the virtual IP on the active host."""
    there = {"rsc": ADDRESS, "with-rsc": CLONE, "with-rsc-role": "Promoted", "score": "INFINITY"}
    yield Element("rsc_colocation", {"id": WITH_ACTIVE, **there})
    then = {"first": CLONE, "first-action": "promote", "then": ADDRESS, "then-action": "start"}
    yield Element("rsc_order", {"id": AFTER_ACTIVE, **then})


def _only_on_central_hosts(site: Site) -> Element:
    """Return the constraint that keeps the databases off the other nodes of an externally managed Pacemaker.

    On a node that has not joined, their start would fail every minute. Merging only adds hosts, so a host with an
    outdated configuration cannot ban the active one.
    """
    constraint = Element("rsc_location", {"id": ON_CENTRALS, "rsc": CLONE})
    rule = SubElement(constraint, "rule", {"id": f"{ON_CENTRALS}-rule", "score": "-INFINITY", "boolean-op": "and"})
    for host in sorted(site.hosts):
        other = {"attribute": "#uname", "operation": "ne", "value": host, "type": "string"}
        SubElement(rule, "expression", {"id": f"{ON_CENTRALS}-not-{host}", **other})
    return constraint


def _is_ours(element: Element) -> bool:
    return element.get("id") in {CLONE, ADDRESS, WITH_ACTIVE, AFTER_ACTIVE, ON_CENTRALS}


def _reconcile_section(section: Element, wanted: list[Element]) -> None:
    """Make Ovenbird's elements in a section match `wanted`."""
    names = {each.get("id") for each in wanted}
    for each in [each for each in section if _is_ours(each) and each.get("id") not in names]:
        section.remove(each)
    for each in wanted:
        put(section, each)


def _set_properties(section: Element) -> None:
    there = {pair.get("name") for pair in section.iter("nvpair")}
    set_properties(section, {key: value for key, value in PROPERTIES.items() if key not in there})
