"""What `test_ipsec.py` shares with other tests."""

from ovenbird.host.ipsec.checks import PACKAGES

INSTALLED = {"bookworm": (*PACKAGES, "ufw"), "trixie": (*PACKAGES, "firewalld")}
