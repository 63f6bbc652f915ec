"""Reading a clustered database file: what counts as committed, and what shows that it was replaced."""

import os

import pytest
from tests.raft_file import framed

from ovenbird.central.raft.log import RaftLog
from ovenbird.plan.databases.lineage import lineage_text

EID = "abcdef01-0000-4000-8000-000000000000"
LARGE = [None, {"Table": {str(number): {"index": 77, "term": 77} for number in range(1000)}}]


def entry(index, term):
    return {"term": term, "data": LARGE, "index": index, "eid": EID}


START = framed({"prev_term": 1, "prev_data": [{}, {"T": {"x": {"y": "z" * 9000}}}], "prev_index": 4, "server_id": EID})


def read(tmp_path, content):
    (tmp_path / "db").write_bytes(content)
    log = RaftLog(tmp_path / "db")
    log.advance()
    return log


def test_only_committed_entries_are_in_the_lineage(tmp_path):
    log = read(tmp_path, START + framed(entry(5, 1), entry(6, 2), entry(7, 3), {"commit_index": 6}))
    assert (log.sid, lineage_text(log.lineage), log.end) == (EID, "1:4-5: 2:6-6:abcdef01", 7)


@pytest.mark.parametrize(("committed", "replaced_at", "lineage"), [(5, 0, "1:4-5: 2:6-6:abcdef01"), (6, 6, "1:4-6:")])
def test_replacing_an_entry_is_a_fault_only_if_it_was_committed(tmp_path, committed, replaced_at, lineage):
    records = (entry(5, 1), entry(6, 1), {"commit_index": committed}, entry(6, 2), {"commit_index": 6})
    log = read(tmp_path, START + framed(*records))
    assert (log.replaced_at, lineage_text(log.lineage)) == (replaced_at, lineage)


def test_record_that_is_still_being_written_is_read_later(tmp_path):
    whole = START + framed(entry(5, 1))
    log = read(tmp_path, whole[:-9])
    assert log.end == 4
    (tmp_path / "db").write_bytes(whole)
    log.advance()
    assert log.end == 5


def test_record_that_is_completed_between_two_reads_is_read_whole(tmp_path, monkeypatch):
    whole, pread = START + framed({"term": 1, "index": 5, "eid": EID, "data": [None, {}]}), os.pread

    def pread_then_write(fd, size_bytes, offset):
        data = pread(fd, size_bytes, offset)
        if len(data) < size_bytes and offset > len(START):  # within the last record
            (tmp_path / "db").write_bytes(whole)
        return data

    monkeypatch.setattr(os, "pread", pread_then_write)
    assert read(tmp_path, whole[:-9]).end == 5


def test_log_ends_at_a_damaged_record_as_it_does_for_the_server(tmp_path):
    assert read(tmp_path, START + framed(entry(5, 1)).replace(b"77", b"78", 1) + framed(entry(6, 1))).end == 4
    assert read(tmp_path, b"anything else").snapshot is None


def test_copy_without_commits_has_the_new_leaders_log(tmp_path):
    records = (entry(5, 1), {"commit_index": 5}, entry(6, 1), entry(7, 1), {"commit_index": 7}, entry(6, 2))
    read(tmp_path, START + framed(*records)).copy_to(tmp_path / "copy", uncommit_from=6)
    log = read(tmp_path, (tmp_path / "copy").read_bytes())
    assert (log.replaced_at, log.committed, [one.term for one in log.uncommitted]) == (0, 5, [2])
