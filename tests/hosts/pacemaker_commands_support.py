"""What `test_pacemaker_commands.py` shares with other tests."""

TOOLS = ("pcs", "crmsh", "pacemaker-cli-utils", "resource-agents", "fence-agents")
