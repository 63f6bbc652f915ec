"""Fencing (STONITH) resources, with which a central host powers another off through its BMC before taking over.

Each device is a Pacemaker resource that never runs on its own target. Fencing is enabled only once every host has a
device, because otherwise Pacemaker would wait forever for a host that it cannot fence. Fencing devices configured by
operators are never modified. Pure.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from xml.etree.ElementTree import Element, fromstring

from ovenbird.plan.pacemaker.elements import Operation, changed, primitive_of, put, section_of, set_properties
from ovenbird.plan.pacemaker.site import Site

IPMI = "fence_ipmilan"
IPMI_OPTIONS = {"lanplus": "1"}
"""IPMI 2.0, which all BMCs of the last twenty years support."""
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
"""Debian 13's fence-agents-* packages that contain agents with other names, most of which are aliases."""
_PREFIX = "ovenbird-fence-"
_META = {"failure-timeout": "60s"}
"""A BMC that did not respond is retried."""
_OPERATIONS = (Operation("start", 60), Operation("monitor", 60, 60))
_DELAY = {"priority-fencing-delay": "3s"}
"""Without a witness, both hosts try to fence each other in a partition. The delay lets the active host win."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Fence:
    """The fencing device of one host."""

    host: str
    agent: str = IPMI
    """A program from Debian's fence-agents packages."""
    options: Mapping[str, str] = field(repr=False)
    """The agent's parameters, including the BMC password."""


def packages_of(agent: str, release: str) -> dict[str, str]:
    """Return the package, in a Debian release, of a fence agent and of the tool that it calls."""
    name = agent.removeprefix("fence_")
    part = next((part for part, agents in _PACKAGED_UNDER.items() if name in agents), name.replace("_", "-"))
    own = "fence-virt" if name in ("virt", "xvm") else f"fence-agents-{part}"
    package = "fence-agents" if release == "12" else own  # in Debian 13 the full set needs a gigabyte
    return {agent: package, "ipmitool": "ipmitool"} if part == "ipmilan" else {agent: package}


def fenced(cib: str, site: Site, fence: Fence) -> str:
    """Return the CIB with a host's fencing device, or the identical text if nothing changes."""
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
    """Return the CIB without a host's fencing device, or the identical text if Ovenbird configured none."""

    def remove(configuration: Element) -> None:
        _remove(configuration, host)
        _update_stonith_enabled(configuration, site, had=True)

    return changed(cib, remove) if host in fenced_hosts(cib) else cib


def fenced_hosts(cib: str) -> frozenset[str]:
    """Return the hosts that have a fencing device configured by Ovenbird."""
    configuration = fromstring(cib).find("configuration")
    return _hosts(configuration) if configuration is not None else frozenset()


def reconcile_fencing(configuration: Element, site: Site) -> None:
    """Remove the fencing devices of departed hosts, and enable fencing if every remaining host has one."""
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
