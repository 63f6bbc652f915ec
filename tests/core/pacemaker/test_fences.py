"""Fences count once every central host has one, and never before."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from xml.etree.ElementTree import fromstring

import pytest
from tests.core.pacemaker.test_resources import EMPTY, ids, value
from tests.core.pacemaker.test_site import TWO

from ovenbird.model.errors import UserError
from ovenbird.pacemaker.fences import configure_fencing
from ovenbird.plan.pacemaker.fences import IPMI, Fence, fenced, fenced_hosts, packages_of, without_fence
from ovenbird.plan.pacemaker.resources import merged

FIRST, SECOND = (Fence(host=name, options={"ip": f"10.1.0.{name[1]}", "password": "secret"}) for name in TWO.hosts)
ALONE = replace(TWO, hosts={"h1": TWO.hosts["h1"]})


def both() -> str:
    return fenced(fenced(merged(EMPTY, TWO, alone=True), TWO, FIRST), TWO, SECOND)


def test_hosts_are_fenced_once_each_can_be() -> None:
    before = merged(EMPTY, TWO, alone=True)
    half = fenced(before, TWO, FIRST)
    assert (fenced_hosts(half), value(half, "stonith-enabled")) == ({"h1"}, "false")
    assert (fenced_hosts(both()), value(both(), "stonith-enabled")) == ({"h1", "h2"}, "true")
    assert value(without_fence(both(), TWO, "h2"), "stonith-enabled") == "false"
    assert "secret" not in repr(FIRST)


def test_no_host_is_to_end_itself() -> None:
    away = {each.get("rsc"): each.get("node") for each in fromstring(both()).iter("rsc_location")}
    assert away == {"ovenbird-fence-h1": "h1", "ovenbird-fence-h2": "h2"}


def test_without_a_witness_the_active_host_is_shot_later() -> None:
    assert value(both(), "priority-fencing-delay") == "3s"
    witnessed = merged(both(), replace(TWO, witness="10.0.0.9"), alone=True)
    assert value(witnessed, "priority-fencing-delay") == "0s"


def test_twice_changes_nothing_and_a_new_card_takes_the_place_of_the_former() -> None:
    once = both()
    assert fenced(once, TWO, FIRST) == merged(once, TWO, alone=True) == once
    moved = fenced(once, TWO, replace(FIRST, options={"ip": "10.1.0.77"}))
    assert "10.1.0.77" in moved
    assert "10.1.0.1" not in moved


def test_the_fence_of_a_host_goes_with_it() -> None:
    left = merged(both(), ALONE, alone=True)
    assert fenced_hosts(left) == {"h1"}
    back = merged(left, TWO, alone=True)
    assert value(back, "stonith-enabled") == "false"
    assert not any("h2" in name for name in ids(back))


def test_fences_of_others_go_on_counting() -> None:
    theirs = '<resources><primitive id="f" class="stonith" type="fence_apc"/>'
    cib = merged(EMPTY, TWO, alone=True).replace('"stonith-enabled" value="false"', '"stonith-enabled" value="true"')
    cib = fenced(cib.replace("<resources>", theirs), TWO, FIRST)
    assert value(cib, "stonith-enabled") == value(without_fence(cib, TWO, "h1"), "stonith-enabled") == "true"


@pytest.mark.parametrize("agent", [IPMI, "fence_idrac", "fence_ilo4", "fence_ilo5", "fence_imm", "fence_ipmilanplus"])
def test_aliases_of_the_ipmi_agent_need_its_package_and_ipmitool(agent: str) -> None:
    assert packages_of(agent, "12") == {agent: "fence-agents", "ipmitool": "ipmitool"}
    assert packages_of(agent, "13") == {agent: "fence-agents-ipmilan", "ipmitool": "ipmitool"}


def test_debian_13_has_a_package_for_each_kind_of_card() -> None:
    assert packages_of("fence_apc_snmp", "13") == {"fence_apc_snmp": "fence-agents-apc-snmp"}
    assert packages_of("fence_ilo5_ssh", "13") == {"fence_ilo5_ssh": "fence-agents-ilo-ssh"}
    assert packages_of("fence_xvm", "13") == {"fence_xvm": "fence-virt"}


def test_all_that_is_in_the_way_is_told_at_once_and_nothing_is_asked() -> None:
    with pytest.raises(UserError) as error:
        asyncio.run(configure_fencing(TWO, "h1", Fence(host="h1", agent="rm", options={})))
    told = "; ".join(problem.message for problem in error.value.problems)
    assert "h1 is this host, which cannot end itself" in told
    assert "'rm' is no fence agent" in told
    with pytest.raises(UserError) as error:
        asyncio.run(configure_fencing(TWO, "h1", Fence(host="h9", options={})))
    assert "h9 is no central host" in error.value.problems[-1].message
