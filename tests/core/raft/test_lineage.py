"""Which Raft members differ, according to their lineages."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.databases.lineage import (
    MAX_SPANS,
    Span,
    first_difference,
    is_comparable,
    lineage_text,
    merged,
    read_lineage,
)


@pytest.mark.parametrize(
    ("one", "other", "index"),
    [
        ("5:1-122:a", "5:1-99:a 6:100-100:", 100),
        ("5:1-100:a", "5:1-99:a 6:100-400:b", 100),
        ("5:1-99:a", "5:1-99:a 6:100-400:b", 0),
        ("5:1-99:a 7:100-122:c", "5:1-105:a 8:106-110:b", 100),
        ("5:1-110:a 7:111-122:c", "5:1-99:a 6:100-100:", 100),
        ("5:1-99:a 6:100-122:c", "5:1-99:a 6:100-130:b", 100),
        ("5:1-99:a 6:100-122:c", "5:1-99:a 6:100-100:", 0),
        ("5:1-122:a", "6:300-300:", 0),
        ("5:1-122:a", "", 0),
    ],
)
def test_first_difference(one, other, index):
    assert first_difference(read_lineage(one), read_lineage(other)) == index
    assert first_difference(read_lineage(other), read_lineage(one)) == index


@given(st.lists(st.integers(1, 6), min_size=1, max_size=40).map(sorted), st.data())
def test_parts_of_one_log_never_differ(terms, data):
    def seen():
        """Return the lineage of a member that has compacted, lags, or missed entries in between."""
        lineage = ()
        for index in sorted(data.draw(st.sets(st.integers(0, len(terms) - 1)))):
            eid = f"{terms[index]:x}" if index == terms.index(terms[index]) else ""
            lineage = merged(lineage, (Span(terms[index], index + 1, index + 1, eid),))
        return lineage

    assert first_difference(seen(), seen()) == 0


def test_compaction_does_not_erase_the_lineage():
    assert lineage_text(merged(read_lineage("5:1-99:a 6:100-120:b"), read_lineage("6:110-130:"))) == (
        "5:1-99:a 6:100-130:b"
    )


def test_lineage_is_bounded_and_ignores_what_is_not_a_span():
    many = tuple(Span(term, term, term) for term in range(1, 2 * MAX_SPANS))
    assert merged((), many) == read_lineage(lineage_text(many)) == many[-MAX_SPANS:]
    assert read_lineage(f"x 1:2 {'9' * 5000}:1-2: ²:1-2: 3:4-5:ab") == (Span(3, 4, 5, "ab"),)


def test_comparison_waits_for_the_leaders_first_transaction():
    own = read_lineage("5:1-99:a 6:100-122:c")
    found = [is_comparable(own, read_lineage(text), 6) for text in ("5:1-99:a", "6:100-100:", "6:100-101:b")]
    assert found == [False, False, True]
