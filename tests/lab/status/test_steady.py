"""An undisturbed lab stays HEALTHY while every core is busy: for 15 minutes, or for `OVENBIRD_STEADY_S` seconds."""

import os

import pytest
from tests.lab.labs import DEFAULT
from tests.lab.steady import samples, workloads

from ovenbird_lab.lab.lab import Lab

DURATION_S = int(os.environ.get("OVENBIRD_STEADY_S", "900"))
pytestmark = [pytest.mark.lab, pytest.mark.quiet, pytest.mark.topology(DEFAULT), pytest.mark.timeout(DURATION_S + 600)]


def test_every_sample_of_the_status_is_healthy(lab: Lab) -> None:
    with workloads(lab):
        seen = list(samples(lab, DURATION_S))
    print(f"{seen.count([])} of {len(seen)} samples were HEALTHY")  # noqa: T201 - `pytest -rP` shows it
    assert len(seen) >= DURATION_S / 4
    assert [(number, reasons) for number, reasons in enumerate(seen) if reasons] == []
