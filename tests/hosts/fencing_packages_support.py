"""What `test_fencing_packages.py` shares with other tests."""

from pathlib import Path

from tests.hosts.images import root_with

from ovenbird.plan.pacemaker.fencing import packages_of

AGENTS = (
    *("ipmilan", "idrac", "ilo3", "ilo4", "ilo5", "imm", "ipmilanplus", "redfish", "ilo", "ilo2", "ilo5_ssh"),
    *("apc_snmp", "tripplite_snmp", "epsr2", "lindypdu", "zvmip", "xvm"),
)
PACKAGES = {program: package for name in AGENTS for program, package in packages_of(f"fence_{name}", "13").items()}


def root() -> Path:
    return root_with("trixie", *sorted(set(PACKAGES.values())))
