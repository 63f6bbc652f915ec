"""What `test_guarantees.py` shares with other tests."""

from tests.cache import CHECKOUT
from tests.lab.labs import IN_GUEST

RESULTS = CHECKOUT / "reports" / ("guarantees-kernel" if IN_GUEST else "guarantees")
