"""Whatever its input, a parser returns a value or raises its own error, and does not hang."""

import json
import signal
from contextlib import contextmanager

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from tests.core.odd_facts import json_paths
from tests.core.parsers.parser import lines
from tests.core.parsers.table import PARSERS

CPU_LIMIT_S = 5.0
BATCH = 20
"""Inputs per Hypothesis example, which takes much longer to generate than most inputs take to parse."""
BYTES = [b"\0\0", b"\xff\xff", *(bytes([each]) for each in b'"\\{}[],:-.9 \n')]
VALUES = [None, True, -1, 2**70, 0.5, 1e999, "", "x", "\ud800", "a b\n", [], [[]], [1], {}, {"x": 1}]


@contextmanager
def cpu_limit():
    """Limits CPU time, which a busy machine does not affect."""

    def stop(*_):
        pytest.fail(f"the parser has used {CPU_LIMIT_S:g} s of CPU time")

    previous = signal.signal(signal.SIGPROF, stop)
    signal.setitimer(signal.ITIMER_PROF, CPU_LIMIT_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, previous)


def truncated(sample, random):
    return sample[: random.randrange(len(sample))]


def mutated(sample, random):
    """Overwrite, insert or delete bytes in a few places."""
    data = bytearray(sample)
    for _ in range(random.randint(1, 3)):
        at, new = random.randrange(len(sample)), random.choice([random.randbytes(1), random.choice(BYTES)])
        length, new = random.choice([(len(new), new), (0, new), (len(new), b"")])
        data[at : at + length] = new
    return bytes(data)


def with_other_value(sample, random):
    """Replace or delete one value in lines of JSON. Changing bytes rarely leaves valid JSON."""
    inside = values = [json.loads(line) for line in sample.splitlines()]
    *path, last = random.choice(list(json_paths(values)))
    for key in path:
        inside = inside[key]
    if random.randrange(5):
        inside[last] = random.choice(VALUES)
    else:
        del inside[last]
    return lines(*values)


def damaged(samples, random):
    sample = random.choice(samples)
    for_json = [with_other_value] * 4 if sample.startswith(b"{") else []
    return random.choice([truncated, mutated, mutated, mutated, *for_json])(sample, random)


@pytest.mark.parametrize("name", PARSERS)
def test_samples_are_valid(name):
    for sample in PARSERS[name].samples:
        assert PARSERS[name].parse(sample), sample


@pytest.mark.parametrize("name", PARSERS)
def test_damaged_input_gives_a_value_or_the_parsers_own_error(name):
    parser = PARSERS[name]

    # A mutated sample is small already, and shrinking a hang would take minutes.
    @settings(derandomize=True, database=None, max_examples=parser.examples // BATCH, phases=[Phase.generate])
    @given(st.binary(), st.randoms(use_true_random=True))
    def check(arbitrary, random):
        for data in (arbitrary, *(damaged(parser.samples, random) for _ in range(BATCH - 1))):
            try:
                with cpu_limit():
                    parser.survive(data)
            except BaseException as error:
                error.add_note(f"input: {data!r}")
                raise

    check()


@pytest.mark.parametrize(("name", "finding"), [(name, each) for name in PARSERS for each in PARSERS[name].findings])
def test_input_that_once_broke_a_parser(name, finding):
    with cpu_limit():
        PARSERS[name].survive(PARSERS[name].findings[finding])
