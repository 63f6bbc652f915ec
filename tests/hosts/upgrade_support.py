"""What `test_upgrade.py` shares with other tests."""

NEXT = {"bookworm": "trixie", "trixie": "unstable"}
