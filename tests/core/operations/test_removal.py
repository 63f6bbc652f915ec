"""The decisions behind the removal and replacement of hosts, and the commands that they exclude."""

from dataclasses import replace
from itertools import product

import pytest
from tests.core.operations.removal_support import BGP

from ovenbird.model.cluster import Database
from ovenbird.model.objects.kinds import Cluster, Host
from ovenbird.model.records.operations import Activity, Kind, Operation, State
from ovenbird.plan.operations.conflicts import changes_centrals, conflicting, join_conflict, undrain_conflict
from ovenbird.plan.operations.removal import DELETED, REMOVED, STARTED
from ovenbird.plan.operations.replacement import MACHINE_SETTINGS, after_rejoin, inherit, inherited, not_inherited
from ovenbird.plan.raft.quorum import Liveness, Voter
from ovenbird.plan.raft.removal import member_removals, next_dead_member, removal_activity, server_ids, still_listed

UP, DOWN, UNKNOWN = Liveness.UP, Liveness.DOWN, Liveness.UNKNOWN
OLD = Host.model_validate(
    {"address": "10.0.0.3", "roles": ["central", "gateway"], "uplinks": {"ext": "eth1"}}
    | {"underlay_interface": "bond0", "tunnel_address": "10.0.1.3", "zone": "east", "weight": 7, "bgp": BGP}
    | {"chassis": "1f3a", "hostname": "h3.example.org", "cms_options": ["enable-chassis-as-extport-host"]}
    | {"bridges": {"ext": "br-ex"}, "bridge_mappings": {"storage": "br-storage"}}
    | {
        "chassis_macs": {"ext": "02:00:00:00:00:03"},
        "monitor_all": True,
        "sb_probe_ms": 0,
        "wait_before_clear_ms": 8000,
    }
)
NEW = Host(address="10.0.0.4", roles=OLD.roles, uplinks={"ext": "eno2"})
COMPUTE = Host(address="10.0.0.4", roles=("compute",))


def voters(*lives: Liveness) -> dict[Database, tuple[Voter, ...]]:
    """Return the members of h1, h2 and so on, with the server IDs s1, s2 and so on."""
    each = (Voter(sid=f"s{n}", address=f"ssl:10.0.0.{n}:1", host=f"h{n}", life=life) for n, life in enumerate(lives, 1))
    return dict.fromkeys(Database, tuple(each))


def removing(host: str) -> Operation:
    return Operation(kind=Kind.REMOVE_HOST, activity=Activity.REMOVE_DOWN_HOST, host=host, checkpoint={STARTED: True})


def replacing(activity: Activity, *stages: str, **fields: object) -> Operation:
    checkpoint = dict.fromkeys(stages, True)
    request = Operation(kind=Kind.REPLACE_HOST, activity=activity, host="h3", arguments={"new": "h4"})
    return replace(request, checkpoint=checkpoint, **fields)


def test_host_is_down_only_without_any_sign_of_life() -> None:
    for life, is_reporting, is_forwarding in product((UP, DOWN, UNKNOWN), (True, False), (True, False)):
        seen = voters(UP, UP, DOWN) | {Database.SB: voters(UP, UP, life)[Database.SB]}
        activity = removal_activity(
            member_removals(seen, "h3"), is_central=True, is_reporting=is_reporting, is_forwarding=is_forwarding
        )
        is_alive = life is UP or is_reporting or is_forwarding
        assert activity is (Activity.CHANGE_CENTRALS if is_alive else Activity.REMOVE_DOWN_HOST)
    assert removal_activity({}, is_central=False, is_reporting=True, is_forwarding=False) is Activity.CHANGE_OTHER_HOST


def test_members_count_as_gone_only_if_every_member_list_is_known_and_lacks_them() -> None:
    members, rest = server_ids(voters(UP, UP, UP), "h3"), voters(UP, UP)
    assert still_listed(rest, members) == []
    assert still_listed(rest | {Database.SB: voters(UP, UP, DOWN)[Database.SB]}, members) == [Database.SB]
    assert still_listed({Database.NB: rest[Database.NB]}, members) == [Database.SB, Database.OVENBIRD]


def test_operations_kick_only_dead_members_of_deleted_hosts_and_all_choose_the_same() -> None:
    def chosen(seen: dict[Database, tuple[Voter, ...]], *deleted: dict[str, list[str]]) -> str | None:
        found = next_dead_member(seen, deleted)
        return found and found[1].leaving.sid

    five = voters(UP, UP, UP, DOWN, UNKNOWN)
    fourth, fifth = (server_ids(five, name) for name in ("h4", "h5"))
    assert chosen(five, fourth, fifth) == chosen(five, fifth, fourth) == "s4"
    assert chosen(five, fifth) == "s5"
    assert chosen(voters(UP, UP, UP, UP, DOWN), fourth) is None, "it has come back"
    assert chosen(voters(UP, UP, DOWN, DOWN, DOWN), fourth) is None, "there is no quorum"


def test_successor_inherits_every_setting_that_is_not_tied_to_the_machine() -> None:
    assert OLD.model_fields_set == set(Host.model_fields), "decide whether a new setting is inherited"
    successor = inherit(OLD, NEW)
    own = {"address": NEW.address, "uplinks": NEW.uplinks, "underlay_interface": "", "tunnel_address": ""}
    assert successor == OLD.model_copy(update=own | {"chassis": "", "hostname": "", "chassis_macs": {}})
    assert inherited(OLD, successor) == [
        *("zone", "weight", "bgp", "bridges", "bridge_mappings", "cms_options"),
        *("monitor_all", "sb_probe_ms", "wait_before_clear_ms"),
    ]


@pytest.mark.parametrize(
    ("joined", "lacking"),
    [
        ({}, []),
        ({"zone": "west"}, ["zone"]),
        ({"roles": ("central",), "uplinks": {}}, ["roles", "uplinks", "bgp", "bridges"]),
        ({"uplinks": {"ext": "eth1", "routed": "eth2"}}, ["bgp"]),
    ],
)
def test_what_the_successor_lacks_is_reported_without_passwords(joined: dict, lacking: list[str]) -> None:
    successor = inherit(OLD, NEW.model_copy(update=joined))
    notes = list(not_inherited(OLD, successor, ["vm"], has_fencing=False))
    assert {note.partition(":")[0] for note in notes} == {*lacking, *MACHINE_SETTINGS, "ports"}
    assert "s3cret" not in str(notes)


def test_host_that_joins_again_keeps_its_settings() -> None:
    same_machine = NEW.model_copy(update={"address": OLD.address, "uplinks": OLD.uplinks})
    assert after_rejoin(OLD, same_machine).model_dump() == OLD.model_dump()
    assert after_rejoin(OLD, NEW).model_dump() == inherit(OLD, NEW).model_dump()


def test_only_central_roles_central_addresses_and_database_settings_are_changes_of_the_central_hosts() -> None:
    moved = {"address": "10.0.0.9"}
    assert changes_centrals(NEW, COMPUTE)
    assert changes_centrals(COMPUTE, NEW)
    assert changes_centrals(NEW, NEW.model_copy(update=moved))
    assert changes_centrals(Cluster(), Cluster(databases="active-backup"))
    assert not changes_centrals(NEW, inherit(OLD, NEW))
    assert not changes_centrals(COMPUTE, COMPUTE.model_copy(update=moved))
    assert not changes_centrals(Cluster(), Cluster(timers="fast"))


def test_join_follows_the_conflict_table_unless_the_host_only_returns() -> None:
    for activity in Activity:
        open_ = [Operation(kind=Kind.UPGRADE, activity=activity, host="h2")]
        assert join_conflict("h4", None, NEW, open_) == conflicting(Activity.CHANGE_CENTRALS, "h4", open_)
        assert join_conflict("h4", None, COMPUTE, open_) == conflicting(Activity.CHANGE_OTHER_HOST, "h4", open_)
        assert join_conflict("h4", NEW, COMPUTE, open_) == conflicting(Activity.CHANGE_CENTRALS, "h4", open_)
        assert join_conflict("h2", NEW, NEW, open_) is None
    assert join_conflict("h2", NEW, NEW, [removing("h2")]) is not None


def test_replacement_admits_only_its_successor_and_only_once_a_dead_host_has_left() -> None:
    waiting = replacing(Activity.CHANGE_CENTRALS)
    assert join_conflict("h4", None, NEW, [waiting]) is None
    assert join_conflict("h5", None, NEW, [waiting]) is waiting
    assert join_conflict("h4", None, NEW, [replace(waiting, state=State.ABORTING)]) is not None
    assert join_conflict("h4", None, NEW, [replacing(Activity.REMOVE_DOWN_HOST, STARTED, DELETED)]) is not None


def test_replacement_of_a_removed_host_blocks_nothing() -> None:
    waiting = [replacing(Activity.REMOVE_DOWN_HOST, STARTED, DELETED, REMOVED, needs_operator=True)]
    for activity, host in product(Activity, ("", "h2", "h3")):
        assert conflicting(activity, host, waiting) is None
    assert not any(join_conflict(name, None, NEW, waiting) for name in ("h3", "h4", "h5"))


def test_gateway_stays_drained_only_for_its_own_upgrade_or_removal() -> None:
    upgrade = Operation(kind=Kind.UPGRADE, activity=Activity.UPGRADE, host="h3")
    for blocking in (upgrade, removing("h3"), replacing(Activity.CHANGE_CENTRALS, STARTED)):
        assert (undrain_conflict("h3", [blocking]), undrain_conflict("h2", [blocking])) == (blocking, None)
    others = [replace(upgrade, state=State.DONE), replace(upgrade, kind=Kind.RESTART)]
    assert undrain_conflict("h3", [*others, replacing(Activity.CHANGE_CENTRALS)]) is None
