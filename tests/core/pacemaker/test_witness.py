"""Two hosts need a witness, and a witness must tell their cluster from others."""

from dataclasses import replace

import pytest
from tests.core.pacemaker.site_support import THREE, TWO

from ovenbird.model.errors import Refused
from ovenbird.plan.pacemaker.corosync import check_name_is_free, witness_clients
from ovenbird.plan.pacemaker.site import RISK, check, node_number


def test_two_hosts_need_a_witness_or_an_accepted_risk():
    with pytest.raises(Refused, match="between h1 and h2 could cause split brain") as error:
        check(TWO)
    assert "--accept-risk split-brain" in error.value.hint
    check(replace(TWO, witness="10.0.0.9"))
    check(replace(TWO, accepted_risk=RISK))
    with pytest.raises(Refused, match="split brain"):
        check(replace(TWO, accepted_risk="yes"))


def test_one_or_three_hosts_need_no_witness():
    check(replace(TWO, hosts={"h1": "10.0.0.1"}))
    check(THREE)
    assert not replace(THREE, witness="10.0.0.9").uses_witness


def listed(name: str, *addresses: str) -> str:
    node = "    Node ID {}:\n        Client address:\t\t::ffff:{}:40000\n        Vote:\t\t\tACK (ACK)\n"
    nodes = "".join(node.format(node_number(address), address) for address in addresses)
    return f'Cluster "{name}":\n    Algorithm:\t\tFifty-Fifty split\n{nodes}'


def test_witness_is_refused_only_if_other_hosts_use_the_same_name():
    own = listed(TWO.cluster, *TWO.hosts.values())
    check_name_is_free(TWO, witness_clients(own + listed(f"{TWO.cluster}-2", "10.1.0.1"), TWO.cluster))
    with pytest.raises(Refused) as caught:
        check_name_is_free(TWO, witness_clients(listed(TWO.cluster, "10.1.0.1"), TWO.cluster))
    assert (caught.value.code, caught.value.evidence.split()[-1]) == ("witness_name_taken", "10.1.0.1")
