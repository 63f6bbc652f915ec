"""What `test_idle.py` shares with other tests."""

import os

LONG_S, SHORT_S = int(os.environ.get("OVENBIRD_IDLE_S", "600")), 45
