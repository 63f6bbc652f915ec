"""Fences: how central hosts switch each other off by their management cards, before they take over.

Each is a resource of Pacemaker that never runs on the host that it ends. They count once every host has one: until then
Pacemaker would wait for ever for a host that nothing can switch off. Fences that people have set up by themselves are
never touched. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from xml.etree.ElementTree import Element, fromstring

from ovenbird.plan.pacemaker.elements import Operation, changed, primitive_of, put, section_of, set_properties
from ovenbird.plan.pacemaker.site import Site

IPMI = "fence_ipmilan"
IPMI_OPTIONS = {"lanplus": "1"}
"""What all cards of the last twenty years speak."""
_PACKAGED_UNDER = {
    "ipmilan": ("idrac", "ilo3", "ilo4", "ilo5", "imm", "ipmilanplus"),
    "apc-snmp": ("tripplite_snmp",),
    "compute": ("evacuate",),
    "eps": ("epsr2",),
    "ilo-ssh": ("ilo3_ssh", "ilo4_ssh", "ilo5_ssh"),
    "ilo2": ("ilo",),
    "lindy-pdu": ("lindypdu",),
    "zvm": ("zvmip",),
}
"""Debian 13's packages fence-agents-*, with their agents of another name. Most of those are aliases."""
_PREFIX = "ovenbird-fence-"
_META = {"failure-timeout": "60s"}
"""A card that did not answer is asked again."""
_OPERATIONS = (Operation("start", 60), Operation("monitor", 60, 60))
_DELAY = {"priority-fencing-delay": "3s"}
"""Without a witness, two hosts that lose sight of each other both shoot: the active one is shot later."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Fence:
    """How a host is switched off."""

    host: str
    agent: str = IPMI
    """A program of Debian's packages fence-agents."""
    options: Mapping[str, str] = field(repr=False)
    """Its parameters, the card's password among them."""


def packages_of(agent: str, release: str) -> dict[str, str]:
    """Return a fence agent and the tool that it calls, each with its package in a release of Debian."""
    name = agent.removeprefix("fence_")
    part = next((part for part, agents in _PACKAGED_UNDER.items() if name in agents), name.replace("_", "-"))
    own = "fence-virt" if name in ("virt", "xvm") else f"fence-agents-{part}"
    package = "fence-agents" if release == "12" else own  # in Debian 13 all of them together are a gigabyte
    return {agent: package, "ipmitool": "ipmitool"} if part == "ipmilan" else {agent: package}


def fenced(cib: str, site: Site, fence: Fence) -> str:
    """Return a CIB with a host's fence; the same text if nothing is to be changed."""
    options = {**fence.options, "pcmk_host_list": fence.host}
    name = f"{_PREFIX}{fence.host}"
    away = {"rsc": name, "node": fence.host, "score": "-INFINITY"}

    def add(configuration: Element) -> None:
        resource = primitive_of(name, f"stonith:{fence.agent}", options, _META, _OPERATIONS)
        put(section_of(configuration, "resources"), resource)
        put(section_of(configuration, "constraints"), Element("rsc_location", {"id": f"{name}-elsewhere", **away}))
        reconcile_fencing(configuration, site)

    return changed(cib, add)


def without_fence(cib: str, site: Site, host: str) -> str:
    """Return a CIB without a host's fence; the same text if it had none of ours."""

    def remove(configuration: Element) -> None:
        _remove(configuration, host)
        _update_stonith_enabled(configuration, site, had=True)

    return changed(cib, remove) if host in fenced_hosts(cib) else cib


def fenced_hosts(cib: str) -> frozenset[str]:
    """Return the hosts that have a fence of ours."""
    configuration = fromstring(cib).find("configuration")
    return _hosts(configuration) if configuration is not None else frozenset()


def reconcile_fencing(configuration: Element, site: Site) -> None:
    """Take away the fences of hosts that have left, and have the others count if none is missing."""
    had = _hosts(configuration)
    for host in had - site.hosts.keys():
        _remove(configuration, host)
    _update_stonith_enabled(configuration, site, had=bool(had))


def _update_stonith_enabled(configuration: Element, site: Site, *, had: bool) -> None:
    resources = section_of(configuration, "resources")
    if not had or any(each.get("class") == "stonith" and not _is_ours(each) for each in resources.iter("primitive")):
        return
    are_complete = site.hosts.keys() <= _hosts(configuration)
    delay = _DELAY if site.is_two_node else dict.fromkeys(_DELAY, "0s")
    enabled = {"stonith-enabled": str(are_complete).lower()}
    set_properties(section_of(configuration, "crm_config"), {**enabled, **delay})


def _hosts(configuration: Element) -> frozenset[str]:
    ours = filter(_is_ours, section_of(configuration, "resources").iter("primitive"))
    return frozenset(each.get("id", "").removeprefix(_PREFIX) for each in ours)


def _is_ours(element: Element) -> bool:
    return element.get("id", "").startswith(_PREFIX)


def _remove(configuration: Element, host: str) -> None:
    names = {f"{_PREFIX}{host}", f"{_PREFIX}{host}-elsewhere"}
    for section in (section_of(configuration, name) for name in ("constraints", "resources")):
        for each in [each for each in section if each.get("id") in names]:
            section.remove(each)
