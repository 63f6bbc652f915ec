"""The versions of the daemons that the tests run."""

from ovenbird.install.programs import output_of, version_in
from ovenbird.plan.capabilities import is_older

OVN = version_in(output_of("ovn-controller", "--version"))
OPENVSWITCH = version_in(output_of("ovsdb-server", "--version"))
HAS_PRE_VOTE = not is_older(OPENVSWITCH, "3.3")


LAST_RELEASE = "55d78b9f"
"""The commit of Ovenbird 0.2.0, which upgrades start from."""
