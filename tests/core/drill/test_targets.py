"""Resolving drill targets to nodes from the current cluster status."""

from random import Random

import pytest

from ovenbird.model.errors import Refused
from ovenbird_lab.drill.run.targets import resolve
from ovenbird_lab.lab.spec import sized

ROUTERS = [{"name": "wide_1", "active": "g1"}, {"name": "wide_2", "active": "g2"}, {"name": "lone", "active": None}]


def test_active_gateway_of_a_gateway_port():
    assert resolve("carrier-of:wide_2", (), {"routers": ROUTERS}, active_gateway="g1", random=Random(1)) == ("g2",)


@pytest.mark.parametrize("status", [{}, {"routers": None}, {"routers": ROUTERS}])
def test_target_is_refused_if_the_active_gateway_is_unknown(status: dict[str, object]):
    with pytest.raises(Refused):
        resolve("carrier-of:lone", (), status, active_gateway="g1", random=Random(1))


def test_majority_target_spares_the_leader() -> None:
    hosts = sized("test").cluster().hosts
    status = {"databases": {"ovenbird": {"leader": "c2"}}}
    gone = resolve("majority-centrals", hosts, status, active_gateway="", random=Random(1))
    assert set(gone) == {"c1", "c3"}
    assert resolve("central-left", hosts, {}, active_gateway="", random=Random(1), broken=gone) == ("c2",)
    with pytest.raises(Refused):
        resolve("majority-centrals", hosts, {}, active_gateway="", random=Random(1))
