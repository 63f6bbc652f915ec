"""Downloads and builds what tests need before they start, because pytest has no network (tests/confinement.py)."""

import argparse
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from tests import automation_tools
from tests.cache import CHECKOUT
from tests.hosts import (
    containers_support,
    engines_support,
    fencing_packages_support,
    foreign_routers,
    guests_support,
    ipsec_support,
)
from tests.hosts.checkout import root_with_tools, wheels
from tests.hosts.debs import SUFFIXES, build, of_commit
from tests.hosts.host_network_firewall_support import PACEMAKER, SSH_ON_ETH0
from tests.hosts.images import (
    root_of,
    root_to_upgrade,
    root_with,
    root_with_all,
    root_with_downloads,
    root_with_file,
    root_with_ifupdown,
)
from tests.hosts.network_managers import MANAGERS
from tests.hosts.pacemaker_commands_support import TOOLS as PACEMAKER_TOOLS
from tests.hosts.package_contents_support import TOOLS
from tests.hosts.pair import packages_of
from tests.hosts.upgrade_support import NEXT
from tests.interfaces.monitoring.dashboard_support import grafana_types
from tests.releases import LAST_RELEASE


def _host(release: str, *further: str) -> object:
    return build(), root_with_all(release, *further)


def _pair(release: str) -> object:
    return _host(release, *packages_of(release))


def _install_mkdocs() -> object:
    return subprocess.run([CHECKOUT / "scripts/docs", "build", "--help"], stdout=subprocess.DEVNULL, check=True)


_HOSTS: Mapping[str, Callable[[str], object]] = {
    "access databases debian_service machine priority reset": lambda _: _host("bookworm"),
    "adoption take_over": lambda _: _host("trixie"),
    "adoption_clouds incus_ovn neutron": lambda _: (build(), foreign_routers.root()),
    "containers": lambda _: _host("trixie", *containers_support.PACKAGES),
    "ansible": lambda _: (
        _host("trixie"),
        root_with_file("trixie", of_commit(LAST_RELEASE, "trixie")),
        automation_tools.programs(),
    ),
    "conversion failover_times manual pacemaker": lambda _: _pair("bookworm"),
    "production_layout": lambda _: (_pair("bookworm"), automation_tools.programs()),
    "debian13": lambda _: root_with_tools("trixie"),
    "engines": lambda _: _host("trixie", *engines_support.PACKAGES),
    "fencing two_hosts two_hosts_traffic": _pair,
    "two_hosts_upgrade": lambda release: (_pair(release), of_commit(LAST_RELEASE, release)),
    "fencing_packages": lambda _: fencing_packages_support.root(),
    "guests": lambda _: _host("trixie", *guests_support.PACKAGES),
    "host_network_address": lambda _: _host("bookworm", *SSH_ON_ETH0),
    "host_network_boot": lambda _: (_host("bookworm"), _host("trixie", *guests_support.PACKAGES), root_with_ifupdown()),
    "host_network_firewall": lambda release: [_host(release, *SSH_ON_ETH0, *more) for more in ((), PACEMAKER)],
    "host_network_managers": lambda release: [_host(release, *one.packages) for one in MANAGERS.values()],
    "ipsec": lambda _: [_host(release, *further) for release, further in ipsec_support.INSTALLED.items()],
    "other_systems wheel": lambda _: (_host("bookworm"), wheels()),
    "pacemaker_commands": lambda _: root_with("bookworm", *PACEMAKER_TOOLS),
    "package": lambda release: (build(), root_of(release)),
    "release": lambda _: (
        build(),
        root_with_file("trixie", of_commit(LAST_RELEASE, "trixie")),
        root_with_downloads("trixie", *containers_support.LXC),
    ),
    "package_contents": lambda release: (build(), root_with(release, *TOOLS)),
    "package_upgrade": lambda release: (build(), root_with_file(release, of_commit(LAST_RELEASE, release))),
    "tutorial": lambda _: (build(), root_of("trixie")),
    "upgrade": lambda release: (build(), root_to_upgrade(release, NEXT[release])),
}
NEEDS: Mapping[str, Callable[[str], object]] = {
    **{f"tests/hosts/test_{name}.py": need for names, need in _HOSTS.items() for name in names.split()},
    "tests/interfaces/monitoring/test_dashboard.py": lambda _: shutil.which("npm") and grafana_types(),
    "tests/interfaces/access/test_automation.py": lambda _: automation_tools.programs(),
    "tests/interfaces/manual/test_site.py": lambda _: _install_mkdocs(),
}
"""Test file -> its preparation. That gets the Debian release in the test's parameters, or else that of `--release`."""


def prepare(arguments: Sequence[str]) -> None:
    """Prepare the tests that pytest selects with these arguments."""
    paths = [path.resolve() for each in arguments if (path := Path(each.partition("::")[0][:255])).exists()]
    if paths and not any((CHECKOUT / file).is_relative_to(path) for file in NEEDS for path in paths):
        return
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--release", default="bookworm", choices=SUFFIXES)
    default = parser.parse_known_args(arguments)[0].release
    # pytest itself reports wrong arguments afterwards.
    command = [sys.executable, "-m", "pytest", *arguments, "--collect-only", "--verbosity=-1"]
    for test in subprocess.run(command, capture_output=True, text=True, check=False).stdout.splitlines():
        if need := NEEDS.get(test.partition("::")[0]):
            need(next((release for release in SUFFIXES if f"[{release}" in test), default))


if __name__ == "__main__":
    prepare(sys.argv[1:])
