"""Which guests may have an MTU that leaves no room for ESP."""

from dataclasses import replace

import pytest
from tests.core.nb_memory import NbMemory
from tests.core.workloads.inventory_support import admitted, declared, running

from ovenbird.plan.ipsec.guest_mtu import guest_problems
from ovenbird.plan.workloads.inventory import Kind, State, Workload
from ovenbird.plan.workloads.warnings import foreign_mtu_warnings, guest_warnings, outdated_settings

FOREIGN = Workload(port="nova", host="n3", kind=Kind.FOREIGN, state=State.ATTACHED)


def with_foreign(workload=FOREIGN):
    return replace(running(), by_host={**running().by_host, "n3": (workload,)})


def neutron(mtu):
    nb = NbMemory()
    nb.insert("DHCP_Options", "dhcp", options={"mtu": mtu})
    nb.index.apply("Logical_Switch_Port", "port", {"name": "nova", "dhcpv4_options": "dhcp"})
    return nb.index


def test_lower_underlay_mtu_names_the_running_guests_of_tunneled_networks():
    lowered = admitted(declared(), "{kind: Cluster, name: blue, spec: {underlay_mtu: 1463}}")
    (own,) = guest_warnings(outdated_settings(lowered, declared(), 1500), with_foreign())
    (foreign,) = foreign_mtu_warnings(1463, with_foreign())
    assert own.message == "the running guests of web keep the MTU 1442 (now 1405)"
    assert ("of nova belong" in foreign.message, "to 1405 or less" in foreign.hint) == (True, True)


@pytest.mark.parametrize(
    ("workload", "advertised", "recent_mtu", "expected"),
    [
        (FOREIGN, "1405", 1463, []),
        (FOREIGN, "1405", 1500, ["so nova, web may still have an MTU above 1405"]),
        (FOREIGN, "1442", 1463, ["another system gives nova an MTU above 1405"]),
        (FOREIGN, "1442", 1500, ["another system gives nova an MTU above 1405", "so web may still"]),
        (replace(FOREIGN, physnets=frozenset({"ext"})), "1500", 1500, ["so web may still"]),
    ],
)
def test_guests_that_may_have_the_old_mtu_are_named(workload, advertised, recent_mtu, expected):
    mtus = {"underlay_mtu": 1463, "recent_mtu": recent_mtu}
    problems = list(guest_problems(with_foreign(workload), (), declared(), neutron(advertised), **mtus))
    assert all(words in problem.message for words, problem in zip(expected, problems, strict=True))
