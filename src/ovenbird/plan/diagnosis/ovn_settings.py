"""Finds settings that switch off what Ovenbird relies on, or that cause a fault in the running OVN. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from shlex import quote

from ovenbird.model.problems import first_few
from ovenbird.model.reports.facts import HostFacts
from ovenbird.plan.capabilities import fix_for_stray_refreshes
from ovenbird.plan.chassis.controller_settings import CONFIRMATIONS, chassis_confirm
from ovenbird.plan.diagnosis.topology import Weakness, unsafe, warning
from ovenbird.plan.northbound.diff import MAC_BINDING_AGING
from ovenbird.plan.status.reason import Remedy


def ovn_setting_findings(reports: Mapping[str, HostFacts], nb_options: Mapping[str, str]) -> Iterator[Weakness]:
    """Yield the findings for the hosts' reports and the options of NB_Global."""
    for host, facts in sorted(reports.items()):
        if key := facts.flow_based_tunnels:
            message = f"{key} is set: from OVN 26.03, its tunnels then have no BFD, and no gateway fails over"
            remedy = Remedy.run(host, f"ovs-vsctl remove Open_vSwitch . external_ids {quote(key)}")
            yield unsafe("tunnels.flow_based", host, message, remedy)
    if not chassis_confirm(nb_options):
        message = (
            f"{CONFIRMATIONS} is false: from OVN 25.09, chassis then confirm no change, which `wait` and the health "
            "checks of gateways need"
        )
        remedy = Remedy.ending_in("run", f"ovenbird db exec ovn-nbctl remove NB_Global . options {CONFIRMATIONS}")
        yield unsafe("chassis.no_confirmations", "NB_Global", message, remedy)


def aging_findings(routers: Mapping[str, Mapping[str, str]], versions: Iterable[str]) -> Iterator[Weakness]:
    """Warn about MAC binding aging, given the options of each router by name, and the hosts' versions of OVN."""
    affected = sorted(version for version in versions if fix_for_stray_refreshes(version))
    aging = sorted(name for name, options in routers.items() if _has_aging(options))
    if not affected or not aging:
        return
    message = (
        f"MAC binding aging is on for {first_few(aging)}: with OVN {affected[0]}, hosts that do not serve a router then"
        " send ARP requests from its MAC address, and the switches send its traffic to them"
    )
    hint = (
        f"upgrade to OVN {fix_for_stray_refreshes(affected[0])} or later, or remove `options:{MAC_BINDING_AGING}` from"
        f" each Logical_Router; in Neutron, set `[ovn] {MAC_BINDING_AGING} = 0`"
    )
    yield warning("router.mac_binding_aging", aging[0], message, hint)


def _has_aging(options: Mapping[str, str]) -> bool:
    # The option is a list of thresholds, each of which may follow a prefix (ovn-nb(5)).
    return any(entry.rpartition(":")[2].strip(" 0") for entry in options.get(MAC_BINDING_AGING, "").split(";"))
