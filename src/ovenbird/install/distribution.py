"""Whether this system is one that Ovenbird is tested on, and may install packages on."""

from __future__ import annotations

import platform
from collections.abc import Mapping

from ovenbird.install.programs import is_installed

DEBIAN_RELEASES = ("12", "13")


def os_release() -> Mapping[str, str]:
    """Return os-release(5); nothing if the system has none."""
    try:
        return platform.freedesktop_os_release()
    except OSError:
        return {}


def is_tested(release: Mapping[str, str]) -> bool:
    """Whether the tests run on this system."""
    return release.get("ID") == "debian" and release.get("VERSION_ID") in DEBIAN_RELEASES


def installs_packages() -> bool:
    """Whether `init` and `join` install what is missing. Elsewhere, names and versions of packages are not known."""
    return is_tested(os_release()) and is_installed("apt-get") and is_installed("dpkg-query")
