"""Builds XML elements of Pacemaker's CIB and merges them with existing ones. Pure."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from xml.etree.ElementTree import Element, SubElement, fromstring, tostring

OPTIONS = "cib-bootstrap-options"
"""The property set in which Pacemaker's tools store the cluster properties."""


@dataclass(frozen=True, slots=True)
class Operation:
    """A resource operation with its timeout and interval in seconds."""

    name: str
    timeout_s: int
    interval_s: int = 0
    role: str = ""


def changed(cib: str, change: Callable[[Element], None]) -> str:
    """Return a CIB with a change applied to its configuration, or the identical text if nothing changes."""
    root = fromstring(cib)
    before, configuration = tostring(root), root.find("configuration")
    assert configuration is not None
    change(configuration)
    return cib if tostring(root) == before else tostring(root, encoding="unicode")


def primitive_of(
    name: str, agent: str, options: Mapping[str, str], meta: Mapping[str, str], operations: tuple[Operation, ...]
) -> Element:
    """Return a primitive resource for an agent such as `ocf:heartbeat:IPaddr2` or `stonith:fence_ipmilan`."""
    standard, *provider, kind = agent.split(":")
    by = {"provider": provider[0]} if provider else {}
    primitive = Element("primitive", {"id": name, "class": standard, **by, "type": kind})
    add_pairs(primitive, "instance_attributes", options)
    add_pairs(primitive, "meta_attributes", meta)
    there = SubElement(primitive, "operations")
    for one in operations:
        role = {"role": one.role} if one.role else {}
        times = {"interval": f"{one.interval_s}s", "timeout": f"{one.timeout_s}s"}
        SubElement(there, "op", {"id": f"{name}-{one.name}-{one.interval_s}s", "name": one.name, **times, **role})
    return primitive


def add_pairs(parent: Element, kind: str, values: Mapping[str, str]) -> None:
    """Add a set of name-value pairs to an element, unless the set is empty."""
    if values:
        name = f"{parent.get('id')}-{kind}"
        pairs = SubElement(parent, kind, id=name)
        for key, value in values.items():
            SubElement(pairs, "nvpair", id=f"{name}-{key}", name=key, value=value)


def section_of(configuration: Element, name: str) -> Element:
    """Return a section of the configuration, creating it if needed."""
    found = configuration.find(name)
    return found if found is not None else SubElement(configuration, name)


def set_properties(section: Element, values: Mapping[str, str]) -> None:
    """Set cluster properties, in whichever property set of `crm_config` they already are."""
    there = {pair.get("name"): pair for pair in section.iter("nvpair")}
    wanted = Element("cluster_property_set", id=OPTIONS)
    for key, value in values.items():
        if key in there:
            there[key].set("value", value)
        else:
            SubElement(wanted, "nvpair", id=f"{OPTIONS}-{key}", name=key, value=value)
    if len(wanted):
        put(section, wanted)


def put(parent: Element, wanted: Element) -> None:
    """Create or update an element. Meta attributes added by operators, such as `is-managed`, are kept."""
    there = next((each for each in parent if _same(each, wanted)), None)
    if there is None:
        parent.append(wanted)
        return
    for key, value in wanted.items():
        if key != "id":
            there.set(key, value)
    if wanted.tag == "instance_attributes":
        for each in [each for each in there if not any(_same(each, one) for one in wanted)]:
            there.remove(each)
    for each in wanted:
        put(there, each)


def _same(one: Element, other: Element) -> bool:
    """Whether two elements configure the same thing. Elements created with pcs or crm have different IDs than ours."""
    if one.tag != other.tag:
        return False
    keys = {"nvpair": ("name",), "op": ("name", "interval"), "primitive": ("id",), "clone": ("id",)}
    keys["cluster_property_set"] = ("id",)
    if one.tag.startswith("rsc_") or one.tag == "expression":
        return one.get("id") == other.get("id")
    return all(one.get(key) == other.get(key) for key in keys.get(one.tag, ()))
