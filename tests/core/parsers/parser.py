"""The description of one parser for the tests and for `scripts/fuzz`."""

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

DEEP = b"[" * 100_000
LONG_NUMBER = b"1" * 5000
"""More digits than Python converts to an integer."""


@dataclass(frozen=True)
class Parser:
    parse: Callable[[bytes], Any]
    """Also asserts what the callers rely on in a result."""
    samples: Sequence[bytes]
    """Valid inputs. Each gives a result that is not empty."""
    errors: tuple[type[Exception], ...] = ()
    """The exceptions that the callers handle."""
    findings: Mapping[str, bytes] = field(default_factory=dict)
    """Inputs that once broke it."""
    examples: int = 300
    """Generated inputs per run of the tests; fewer for a slow parser."""

    def survive(self, data: bytes) -> None:
        with suppress(*self.errors):
            self.parse(data)


def lines(*values: Any) -> bytes:
    """Return JSON texts, one per line. The tests also replace single values in such a sample."""
    return "\n".join(json.dumps(value, separators=(",", ":")) for value in values).encode()


def edited(sample: bytes, old: bytes, new: bytes) -> bytes:
    assert old in sample
    return sample.replace(old, new, 1)


def text(data: bytes) -> str:
    return data.decode(errors="replace")
