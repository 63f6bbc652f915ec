"""Detects whether Ovenbird is tested on this distribution and may install packages on it."""

from __future__ import annotations

import platform
from collections.abc import Mapping

from ovenbird.install.programs import is_installed

DEBIAN_RELEASES = ("12", "13")


def os_release() -> Mapping[str, str]:
    """Return os-release(5); empty if the system has none."""
    try:
        return platform.freedesktop_os_release()
    except OSError:
        return {}


def is_tested(release: Mapping[str, str]) -> bool:
    """Whether Ovenbird is tested on this release."""
    return release.get("ID") == "debian" and release.get("VERSION_ID") in DEBIAN_RELEASES


def installs_packages() -> bool:
    """Whether `init` and `join` install missing packages. On other systems, package names and versions are unknown."""
    return is_tested(os_release()) and is_installed("apt-get") and is_installed("dpkg-query")
