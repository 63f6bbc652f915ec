"""Rolling upgrades."""

from __future__ import annotations

from ovenbird.api.http.replies import Body, DryRun
from ovenbird.api.operations.operations_schemas import Wait
from ovenbird.model.replies import Reply


class UpgradeHost(Body):
    """The host to upgrade."""

    host: str
    again: bool = False
    """Start a new upgrade even if one finished within the last hour."""
    force: bool = False
    """Allow an untested OVN release."""
    dry_run: DryRun = False
    wait: Wait = True


class UpgradeAborted(Reply):
    """Whether the host was being upgraded."""

    host: str
    called_off: bool
    """False if the host was not being upgraded."""
