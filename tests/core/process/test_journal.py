"""The entries that the agent sends to the journal, and the JSON lines that it writes without one."""

import json
import logging
import socket

import pytest

from ovenbird.agent.runtime import JsonLines, event_of
from ovenbird.controller.events import Events
from ovenbird.process.system.journal import JournalHandler


def fields_of(datagram):
    fields = {}
    while datagram:
        name, _, rest = datagram.partition(b"\n")
        end = 8 + int.from_bytes(rest[:8], "little")
        fields[name.decode()], datagram = rest[8:end].decode(), rest[end + 1 :]
    return fields


@pytest.fixture
def journal(tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(str(tmp_path / "journal"))
        handler = JournalHandler(event_of, str(tmp_path / "journal"))

        def entry(record):
            handler.handle(record)
            return fields_of(listener.recv(1 << 20))

        yield entry
        handler.close()


def test_value_with_a_newline_stays_one_field_and_the_message_one_line(journal):
    record = {"msg": "task.failed", "levelno": logging.WARNING, "error": "no\nPRIORITY=0", "pid": 7}
    entry = journal(logging.makeLogRecord(record))
    assert entry["MESSAGE"] == 'task.failed error="no\\nPRIORITY=0" pid=7'
    assert (entry["PRIORITY"], entry["OVENBIRD_ERROR"], entry["OVENBIRD_PID"]) == ("4", "no\nPRIORITY=0", "7")


def test_controllers_event_has_its_own_fields_and_its_json_line_is_unchanged(journal, caplog):
    with caplog.at_level(logging.INFO, logger="ovenbird"):
        Events("h1").emit("change.made", by="root")
    (record,) = caplog.records
    assert journal(record)["MESSAGE"] == "change.made by=root"
    line = json.loads(JsonLines("h1").format(record))
    assert (line["event"], sorted(line)) == ("change.made node=h1 by='root'", ["at", "event", "level", "node"])


def test_line_goes_to_standard_error_without_the_journals_socket(tmp_path, capsys):
    handler = JournalHandler(event_of, str(tmp_path / "missing"))
    handler.handle(logging.makeLogRecord({"msg": "agent.started", "levelno": logging.INFO}))
    handler.close()
    assert capsys.readouterr().err == "<6>agent.started\n"
