"""Keys of NB maps: foreign keys are kept, owned keys are reconciled, and an operator can override a default."""

from collections.abc import Mapping

from tests.core.nb_memory import NbMemory
from tests.core.samples import CONTEXT, PUBLIC, SAMPLE

from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.northbound.diff import DEFAULTS, IDS, OWNED_KEYS, PREFIX, audit, diff, merged
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import NbRow, Plan, Update

LR = ("Logical_Router", "options")


def rows() -> list[NbRow]:
    inventory = Inventory(SAMPLE)
    return [row for each in SAMPLE for row in compile_object(each.key, inventory, CONTEXT)]


def test_foreign_keys_in_any_map_are_kept():
    nb, inventory = NbMemory(), Inventory(SAMPLE)
    nb.execute(audit(inventory, CONTEXT, nb.index))
    added = 0
    for row in rows():
        for column, value in row.columns.items():
            if isinstance(value, Mapping) and (column == IDS or (row.table, column) in OWNED_KEYS):
                there = nb.rows[row.table][row.uuid][column]
                nb.execute(Plan((Update(row.table, row.uuid, {column: {**there, "theirs": "1"}}),)))
                added += 1
    assert added > 20
    assert not audit(inventory, CONTEXT, nb.index)


def test_every_compiled_key_is_listed_as_owned():
    for row in rows():
        for column, value in row.columns.items():
            if isinstance(value, Mapping) and column not in ("vips", "meters"):
                place = (row.table, column)
                known = OWNED_KEYS.get(place, frozenset()) | DEFAULTS.get(place, {}).keys()
                assert all(key.startswith(PREFIX) if column == IDS else key in known for key in value), place


def test_owned_key_is_reconciled_and_removed_when_obsolete():
    assert merged(*LR, {}, {"chassis": "g9", "theirs": "1"}) == {"theirs": "1"}
    assert merged(*LR, {"chassis": "g1"}, {"chassis": "g9"}) == {"chassis": "g1"}
    tags = {"ovenbird-owner": "Router/r1", "ovenbird-preempts": "true", "theirs": "1"}
    assert merged("Logical_Switch_Port", IDS, {"ovenbird-owner": "Router/r1"}, tags) == {
        "ovenbird-owner": "Router/r1",
        "theirs": "1",
    }


def test_operator_override_of_a_default_is_kept():
    key, ours = next(iter(DEFAULTS[LR].items()))
    assert merged(*LR, {key: ours}, {}) == {key: ours}
    assert merged(*LR, {key: ours}, {key: "another"}) == {key: "another"}
    assert merged(*LR, {}, {key: "another"}) == {key: "another"}
    assert merged(*LR, {}, {key: ours}) == {}, "the default value is removed when no longer needed"


def test_fully_owned_map_has_no_foreign_keys():
    assert merged("Load_Balancer", "vips", {"172.16.0.9:80": ""}, {"172.16.0.8:80": ""}) == {"172.16.0.9:80": ""}


def test_only_the_lost_owner_tag_is_written():
    nb, inventory = NbMemory(), Inventory(SAMPLE)
    nb.execute(audit(inventory, CONTEXT, nb.index))
    (switch,) = [row for row in compile_object(PUBLIC.key, inventory, CONTEXT) if row.table == "Logical_Switch"]
    nb.execute(Plan((Update(switch.table, switch.uuid, {IDS: {"theirs": "1"}}),)))
    plan = diff([PUBLIC.key], {PUBLIC.key: compile_object(PUBLIC.key, inventory, CONTEXT)}, nb.index)
    assert [step.columns for step in plan.steps] == [{IDS: {"theirs": "1", **switch.columns[IDS]}}]
