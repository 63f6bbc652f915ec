"""The third outcome of a test: the machine disturbed a measurement, so the test has neither passed nor failed."""

from typing import NoReturn

import pytest

NOT_MEASURED = "not measured: "


def not_measured(evidence: str) -> NoReturn:
    """End the test. The evidence must be about the machine, and independent of the result."""
    pytest.skip(NOT_MEASURED + evidence)
