from ovenbird.model.records.marks import REMOVED_MARK
from ovenbird.model.records.membership import RETENTION_S, removal_time_s, with_removed


def test_entry_expires_with_the_longest_certificate_lifetime():
    marks = {REMOVED_MARK: with_removed({}, "10.0.0.7", 1000)}
    later = {REMOVED_MARK: with_removed(marks, "10.0.0.8", 1000 + RETENTION_S - 1)}
    assert removal_time_s(later, "10.0.0.7") == 1000
    assert "10.0.0.7" not in with_removed(later, "10.0.0.9", 1000 + RETENTION_S)


def test_unreadable_record_has_no_time():
    for text in ('{"10.0.0.7": "yesterday"}', "["):
        assert removal_time_s({REMOVED_MARK: text}, "10.0.0.7") is None
