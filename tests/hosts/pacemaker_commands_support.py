"""What `test_pacemaker_commands.py` shares with other tests."""

from __future__ import annotations

TOOLS = ("pcs", "crmsh", "pacemaker-cli-utils", "resource-agents", "fence-agents")
