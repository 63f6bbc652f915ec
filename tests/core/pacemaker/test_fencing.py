"""Fencing is enabled once every central host has a fencing device, and never earlier."""

import asyncio
from dataclasses import replace
from xml.etree.ElementTree import fromstring

import pytest
from tests.core.pacemaker.resources_support import EMPTY, ids, value
from tests.core.pacemaker.site_support import TWO

from ovenbird.model.errors import UserError
from ovenbird.pacemaker.fencing import configure_fencing
from ovenbird.plan.pacemaker.fencing import IPMI, Fence, fenced, fenced_hosts, packages_of, without_fence
from ovenbird.plan.pacemaker.resources import merged

FIRST, SECOND = (Fence(host=name, options={"ip": f"10.1.0.{name[1]}", "password": "secret"}) for name in TWO.hosts)
ALONE = replace(TWO, hosts={"h1": TWO.hosts["h1"]})


def both() -> str:
    return fenced(fenced(merged(EMPTY, TWO, alone=True), TWO, FIRST), TWO, SECOND)


def test_fencing_is_enabled_once_every_host_has_a_device() -> None:
    before = merged(EMPTY, TWO, alone=True)
    half = fenced(before, TWO, FIRST)
    assert (fenced_hosts(half), value(half, "stonith-enabled")) == ({"h1"}, "false")
    assert (fenced_hosts(both()), value(both(), "stonith-enabled")) == ({"h1", "h2"}, "true")
    assert value(without_fence(both(), TWO, "h2"), "stonith-enabled") == "false"
    assert "secret" not in repr(FIRST)


def test_fencing_device_never_runs_on_its_target() -> None:
    away = {each.get("rsc"): each.get("node") for each in fromstring(both()).iter("rsc_location")}
    assert away == {"ovenbird-fence-h1": "h1", "ovenbird-fence-h2": "h2"}


def test_fencing_of_the_active_host_is_delayed_without_a_witness() -> None:
    assert value(both(), "priority-fencing-delay") == "3s"
    witnessed = merged(both(), replace(TWO, witness="10.0.0.9"), alone=True)
    assert value(witnessed, "priority-fencing-delay") == "0s"


def test_configuration_is_idempotent_and_a_new_bmc_replaces_the_old_one() -> None:
    once = both()
    assert fenced(once, TWO, FIRST) == merged(once, TWO, alone=True) == once
    moved = fenced(once, TWO, replace(FIRST, options={"ip": "10.1.0.77"}))
    assert "10.1.0.77" in moved
    assert "10.1.0.1" not in moved


def test_fencing_device_is_removed_with_its_host() -> None:
    left = merged(both(), ALONE, alone=True)
    assert fenced_hosts(left) == {"h1"}
    back = merged(left, TWO, alone=True)
    assert value(back, "stonith-enabled") == "false"
    assert not any("h2" in name for name in ids(back))


def test_operator_fencing_devices_keep_fencing_enabled() -> None:
    theirs = '<resources><primitive id="f" class="stonith" type="fence_apc"/>'
    cib = merged(EMPTY, TWO, alone=True).replace('"stonith-enabled" value="false"', '"stonith-enabled" value="true"')
    cib = fenced(cib.replace("<resources>", theirs), TWO, FIRST)
    assert value(cib, "stonith-enabled") == value(without_fence(cib, TWO, "h1"), "stonith-enabled") == "true"


@pytest.mark.parametrize("agent", [IPMI, "fence_idrac", "fence_ilo4", "fence_ilo5", "fence_imm", "fence_ipmilanplus"])
def test_aliases_of_the_ipmi_agent_need_its_package_and_ipmitool(agent: str) -> None:
    assert packages_of(agent, "12") == {agent: "fence-agents", "ipmitool": "ipmitool"}
    assert packages_of(agent, "13") == {agent: "fence-agents-ipmilan", "ipmitool": "ipmitool"}


def test_debian_13_has_a_package_per_fence_agent() -> None:
    assert packages_of("fence_apc_snmp", "13") == {"fence_apc_snmp": "fence-agents-apc-snmp"}
    assert packages_of("fence_ilo5_ssh", "13") == {"fence_ilo5_ssh": "fence-agents-ilo-ssh"}
    assert packages_of("fence_xvm", "13") == {"fence_xvm": "fence-virt"}


def test_all_preflight_problems_are_reported_before_the_bmc_is_queried() -> None:
    with pytest.raises(UserError) as error:
        asyncio.run(configure_fencing(TWO, "h1", Fence(host="h1", agent="rm", options={})))
    messages = "; ".join(problem.message for problem in error.value.problems)
    assert "h1 is this host" in messages
    assert "'rm' is not a fence agent" in messages
    with pytest.raises(UserError) as error:
        asyncio.run(configure_fencing(TWO, "h1", Fence(host="h9", options={})))
    assert "h9 is not a central host" in error.value.problems[-1].message
