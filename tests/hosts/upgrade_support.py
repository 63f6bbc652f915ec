"""What `test_upgrade.py` shares with other tests."""

from __future__ import annotations

NEXT = {"bookworm": "trixie", "trixie": "unstable"}
