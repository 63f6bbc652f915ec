"""Which tunnel explains a failed ping."""

import pytest

from ovenbird.plan.diagnosis.connectivity import crossings, find_failing_tunnel


def test_a_path_crosses_a_tunnel_where_its_host_changes_except_on_an_external_network() -> None:
    out = [("Port/a", "n1"), ("Network/blue", "n1"), ("Router/r1", "g1"), ("ExternalNetwork/public", "g1")]
    back = [("Router/r2", "g2"), ("Network/red", "g2"), ("Port/b", "n2"), ("Port/unbound", "")]
    assert crossings(out + back) == [("n1", "g1"), ("g2", "n2")]


@pytest.mark.parametrize(
    ("path_mtu", "is_small", "rule"), [(0, False, "tunnel_down"), (1400, True, "tunnel_mtu"), (1400, False, None)]
)
def test_small_mtu_does_not_explain_a_total_loss(path_mtu: int, is_small: bool, rule: str) -> None:
    stop = find_failing_tunnel([("n1", "g1"), ("g1", "n2")], {("g1", "n2"): path_mtu}, 1500, is_small=is_small)
    assert (stop and stop.rule) == rule
