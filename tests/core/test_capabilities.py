"""The capabilities of OVN versions, and which component provides each feature."""

import pytest

from ovenbird.plan.capabilities import FEATURES, Capabilities, Provider, feature_support

DEBIAN12, DEBIAN13 = Capabilities("7.0.0"), Capabilities("7.11.0")


@pytest.mark.parametrize(
    ("here", "can"),
    [(Capabilities(), False), (DEBIAN12, False), (Capabilities("7.9.1"), False), (DEBIAN13, True)],
)
def test_ipv6_affinity_depends_on_the_schema_version(here: Capabilities, can: bool) -> None:
    assert here.supports_ipv6_affinity is can


def test_every_feature_has_a_provider_and_a_reason_unless_ovn_provides_it() -> None:
    for here in (DEBIAN12, DEBIAN13):
        done = list(feature_support(here))
        assert [each.what for each in done] == [feature.what for feature in FEATURES]
        assert all(bool(each.why) == (each.by is not Provider.OVN) for each in done)
    assert {each.by for each in feature_support(DEBIAN12)} == {Provider.OVENBIRD, Provider.NOBODY}
    assert Provider.NOBODY not in {each.by for each in feature_support(DEBIAN13)}


def test_no_features_are_reported_before_nb_has_been_read() -> None:
    assert not list(feature_support(Capabilities()))
