"""Rolling upgrades."""

from __future__ import annotations

from ovenbird.api.schemas.base import Body, DryRun


class UpgradeHost(Body):
    """The host to upgrade."""

    host: str
    again: bool = False
    """Start a new upgrade even if one finished within the last hour."""
    force: bool = False
    """Allow an untested OVN release."""
    dry_run: DryRun = False
