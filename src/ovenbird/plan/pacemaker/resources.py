"""What Pacemaker is to run, as the elements of its database (the CIB).

`merged` puts them into a CIB that may have resources of others: those are never touched, nor are settings that people
have added to ours. Applied twice, it changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from xml.etree.ElementTree import Element, SubElement, tostring

from ovenbird.plan.pacemaker import fences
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

DATABASE_OPERATIONS = (
    Operation("start", 120),
    Operation("promote", 60),
    Operation("demote", 60),
    Operation("stop", 60),
    Operation("monitor", 20, 2, "Promoted"),
    Operation("monitor", 20, 5, "Unpromoted"),
)
ADDRESS_OPERATIONS = (Operation("start", 20), Operation("stop", 20), Operation("monitor", 20, 5))

# A failure counts for a minute: without that, one failed start bars a host from the databases until somebody comes.
DATABASE_META = {"failure-timeout": "60s", "priority": "1", "resource-stickiness": "100"}
CLONE_META = {"promotable": "true", "promoted-max": "1", "interleave": "true"}
ADDRESS_META = {"failure-timeout": "60s"}

PROPERTIES = {"no-quorum-policy": "stop", "stonith-enabled": "false"}
"""Settings of a Pacemaker that has nothing but our databases; what people have set of them stays."""


def address_options(site: Site) -> dict[str, str]:
    """Return the parameters of IPaddr2. It finds the interface by itself: names of interfaces differ between hosts."""
    return {"ip": site.address, "cidr_netmask": str(site.prefix_length)}


def merged(cib: str, site: Site, *, agent: str = AGENT, alone: bool) -> str:
    """Return a CIB with what is ours; the same text if nothing is to be changed.

    `alone`: this Pacemaker was set up for our databases, so that its common settings are ours, too.
    """

    def add(configuration: Element) -> None:
        resources, constraints = (section_of(configuration, name) for name in ("resources", "constraints"))
        wanted = [_databases(agent), *([_address(site)] if site.address else [])]
        _reconcile_section(resources, wanted)
        _reconcile_section(constraints, list(_address_constraints()) if site.address else [])
        if alone:
            _set_properties(section_of(configuration, "crm_config"))
            fences.reconcile_fencing(configuration, site)

    return changed(cib, add)


def promotion_ban(host: str, until: str) -> str:
    """Return the constraint that lets a host follow, and not act, until then (`2026-12-24 10:00:00Z`).

    That of `crm_resource --ban --promoted --lifetime` also stops the copy that could follow, because Pacemaker does not
    look at the role of a constraint that has a rule, but at the rule's. `crm_resource --clear` takes away either.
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
    """Return a CIB without anything of ours; the same text if there was nothing."""

    def remove(configuration: Element) -> None:
        for section in (section for name in ("constraints", "resources") for section in configuration.iter(name)):
            for each in [each for each in section if _is_ours(each)]:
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
    """Yield what keeps the address where the databases are active."""
    there = {"rsc": ADDRESS, "with-rsc": CLONE, "with-rsc-role": "Promoted", "score": "INFINITY"}
    yield Element("rsc_colocation", {"id": WITH_ACTIVE, **there})
    then = {"first": CLONE, "first-action": "promote", "then": ADDRESS, "then-action": "start"}
    yield Element("rsc_order", {"id": AFTER_ACTIVE, **then})


def _is_ours(element: Element) -> bool:
    return element.get("id") in {CLONE, ADDRESS, WITH_ACTIVE, AFTER_ACTIVE}


def _reconcile_section(section: Element, wanted: list[Element]) -> None:
    """Make those elements of a section that are ours the wanted ones."""
    names = {each.get("id") for each in wanted}
    for each in [each for each in section if _is_ours(each) and each.get("id") not in names]:
        section.remove(each)
    for each in wanted:
        put(section, each)


def _set_properties(section: Element) -> None:
    there = {pair.get("name") for pair in section.iter("nvpair")}
    set_properties(section, {key: value for key, value in PROPERTIES.items() if key not in there})
