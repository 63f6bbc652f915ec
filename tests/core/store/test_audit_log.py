"""The audit log: one line per change, and retention of only the latest events."""

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

import ovenbird
from ovenbird.api.objects.objects import object_json
from ovenbird.controller.store.event_log import (
    MAX_CHANGE_EVENTS,
    MAX_OTHER_EVENTS,
    ChangeSummary,
    Requester,
    append,
    current_requester,
    record_change,
    summarize,
    system_event,
)
from ovenbird.controller.store.records import EventRecord
from ovenbird.model.objects.kinds import KINDS, Declared, Key
from ovenbird.ovsdb import Transaction
from ovenbird.ovsdb.schema import parse_schema
from ovenbird.plan.objects.change import Change

SCHEMA = parse_schema(json.loads((Path(ovenbird.__file__).parent / "ovenbird.ovsschema").read_text()))
EVENT = EventRecord(at_ms=0, host="c1", kind="change", subject="", text="", by="", address="", revision=0)
ANNA = Requester(name="anna", address="10.0.0.7")


def test_change_is_summarized_in_one_line():
    new = [Change(action="create", key=Key("Port", f"p{number}")) for number in range(7)]
    gone = Change(action="delete", key=Key("Network", "blue"))
    entry = summarize([*new, gone], 12)
    assert entry == ChangeSummary(
        text="created Port/p0, Port/p1, Port/p2, Port/p3, Port/p4 and 2 more; deleted Network/blue", revision=12
    )
    assert summarize([gone], 13) == ChangeSummary(text="deleted Network/blue", subject="Network/blue", revision=13)


def test_oldest_events_are_deleted():
    there = [replace(EVENT, at_ms=at_ms) for at_ms in range(MAX_CHANGE_EVENTS + 2, 0, -1)]
    for known, expected in ((there[3:], []), (there[2:], [1]), (there, [3])):
        txn = Transaction()
        record_change(txn, ChangeSummary(text="x" * 1000), ANNA, "c1", known)
        insert, *deletes = txn.operations(SCHEMA)
        assert (insert["row"]["by"], insert["row"]["address"], len(insert["row"]["text"])) == ("anna", "10.0.0.7", 300)
        assert [delete["where"] for delete in deletes] == [
            [["at_ms", "<=", at_ms], ["kind", "==", "change"]] for at_ms in expected
        ]


def test_system_events_do_not_displace_user_events():
    by_users = [replace(EVENT, at_ms=at_ms) for at_ms in range(MAX_CHANGE_EVENTS)]
    others = [replace(EVENT, at_ms=at_ms, kind="host.lost") for at_ms in range(MAX_OTHER_EVENTS)]
    txn = Transaction()
    append(txn, [system_event("host.back", "g1", "g1 is back", "c1", 1)] * 2, [*by_users, *others])
    *inserts, delete = txn.operations(SCHEMA)
    assert len(inserts) == 2
    assert delete["where"] == [["at_ms", "<=", 1], ["kind", "!=", "change"]]


@pytest.fixture
def reader() -> Iterator[None]:
    before = current_requester.set(replace(ANNA, may_change=False))
    yield
    current_requester.reset(before)


def test_read_only_user_does_not_see_passwords(reader: None) -> None:
    bgp = {
        "asn": 65001,
        "physnets": ["ext"],
        "neighbors": [{"address": "10.1.0.1", "asn": 65000, "password": "s3cret"}],
    }
    spec = KINDS["Host"].model_validate({"address": "10.0.0.1", "roles": ["gateway"], "bgp": bgp})
    host = Declared(kind="Host", name="h1", spec=spec)
    assert object_json(host)["spec"]["bgp"]["neighbors"][0]["password"] == "(hidden)"
    current_requester.set(None)
    assert object_json(host)["spec"]["bgp"]["neighbors"][0]["password"] == "s3cret"


def test_change_that_was_made_with_a_clock_in_the_past_is_not_the_first_to_go():
    there = [replace(EVENT, at_ms=10**12 + number, number=number) for number in range(1, MAX_CHANGE_EVENTS)]
    txn = Transaction()
    record_change(txn, ChangeSummary(text="next"), ANNA, "c1", [*there, replace(EVENT, number=MAX_CHANGE_EVENTS)])
    insert, delete = txn.operations(SCHEMA)
    assert insert["row"]["number"] == MAX_CHANGE_EVENTS + 1
    assert delete["where"] == [["number", "<=", 1], ["kind", "==", "change"]]
