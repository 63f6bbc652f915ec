"""Finds settings of newer OVN releases that switch off what Ovenbird relies on. Pure."""

from collections.abc import Iterator, Mapping
from shlex import quote

from ovenbird.model.reports.facts import HostFacts
from ovenbird.plan.chassis.controller_settings import CONFIRMATIONS, chassis_confirm
from ovenbird.plan.diagnosis.topology import Weakness, unsafe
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
