"""What `test_idle.py` shares with other tests."""

from __future__ import annotations

import os

LONG_S, SHORT_S = int(os.environ.get("OVENBIRD_IDLE_S", "600")), 45
