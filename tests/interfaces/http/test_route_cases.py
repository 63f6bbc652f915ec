"""The benchmark of the API covers every route."""

from bench.route_cases import UNTIMED, cases
from bench.sites import SITES
from tests.api_contract import endpoints


def test_every_route_has_a_case_or_a_reason():
    timed = {case.route for case in cases(SITES["one"])}
    assert timed ^ UNTIMED.keys() == endpoints().keys()
