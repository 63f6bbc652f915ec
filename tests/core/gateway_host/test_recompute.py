"""A chassis' HA chassis group memberships, according to SB."""

from ovenbird.host.gateways.forwarding.recompute import groups_of

TABLES = {
    "Chassis": {"c1": {"name": "g1"}, "c2": {"name": "g2"}},
    "HA_Chassis": {"h1": {"chassis": "c1"}, "h2": {"chassis": "c2"}, "vacant": {"chassis": None}},
    "HA_Chassis_Group": {
        "a": {"name": "both", "ha_chassis": ("h1", "h2")},
        "b": {"name": "one", "ha_chassis": ("h1", "vacant")},
        "c": {"name": "none", "ha_chassis": ()},
    },
}


def test_a_chassis_belongs_to_the_groups_that_have_it_as_a_member() -> None:
    assert groups_of("g1", TABLES) == {"both", "one"}
    assert groups_of("g2", TABLES) == {"both"}


def test_unregistered_chassis_belongs_to_no_group() -> None:
    assert groups_of("g3", TABLES) == frozenset()
