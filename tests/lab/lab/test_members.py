"""A lab verifies a change of its database members, even if one of them is slow to respond."""

import pytest
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Stop
from ovenbird_lab.lab.faults.fault import Fault, NoEffect
from ovenbird_lab.lab.faults.hosts import CentralRole
from ovenbird_lab.lab.members import online_members

pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.sized(central=3, gateways=1, computes=1))]


def test_all_databases_are_listed_if_a_member_on_the_first_host_hangs(lab):
    Stop(lab=lab, node="c1", daemon="ovnsb_db").inject()
    listed = eventually_sync(lambda: online_members(lab), within_s=60)
    assert [members - {"c1", "?"} for members in listed] == [{"c2", "c3"}] * 3


def test_central_role_is_verified_if_a_new_member_stalls_after_its_join(lab):
    role = CentralRole(lab=lab, nodes=("g1", "n1"))
    role.inject()
    for daemon in ("agent", "ovnsb_db"):  # the agent would restart the member
        Stop(lab=lab, node="n1", daemon=daemon, limit_s=3 * Fault.verify_timeout_s).inject()
    with pytest.raises(NoEffect, match="within 1 s"):
        role.verify_injected(timeout_s=1)
    role.verify_injected()
