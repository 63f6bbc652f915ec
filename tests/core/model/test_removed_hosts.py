from ovenbird.model.records.marks import REMOVED_MARK
from ovenbird.model.records.membership import REMOVAL_GRACE_S, RETENTION_S, blocked_addresses, with_removed


def test_removed_host_is_blocked_after_the_grace_period():
    marks = {REMOVED_MARK: with_removed({}, "10.0.0.7", 1000)}
    assert blocked_addresses(marks, 1000) == blocked_addresses(marks, 1000 + REMOVAL_GRACE_S - 1) == frozenset()
    assert blocked_addresses(marks, 1000 + REMOVAL_GRACE_S) == {"10.0.0.7"}
    assert blocked_addresses(marks, 990) == {"10.0.0.7"}, "the clock of the host that removed it was ahead"


def test_entry_expires_with_the_longest_certificate_lifetime():
    marks = {REMOVED_MARK: with_removed({}, "10.0.0.7", 1000)}
    later = {REMOVED_MARK: with_removed(marks, "10.0.0.8", 1000 + RETENTION_S - 1)}
    assert blocked_addresses(later, 1000 + RETENTION_S - 1 + REMOVAL_GRACE_S) == {"10.0.0.8"}
    assert "10.0.0.7" in later[REMOVED_MARK]
    assert "10.0.0.7" not in with_removed(later, "10.0.0.9", 1000 + RETENTION_S)


def test_unreadable_record_blocks_no_address():
    assert (
        blocked_addresses({REMOVED_MARK: '{"10.0.0.7": "yesterday"}'}, 5000)
        == blocked_addresses({REMOVED_MARK: "["}, 5000)
        == frozenset()
    )
