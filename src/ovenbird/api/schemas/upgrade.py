"""Rolling upgrades."""

from __future__ import annotations

from ovenbird.api.schemas.base import Body, DryRun, Reply
from ovenbird.api.schemas.operations import Wait


class UpgradeHost(Body):
    """The host to upgrade."""

    host: str
    again: bool = False
    """Start a new upgrade even if one finished within the last hour."""
    force: bool = False
    """Allow an untested OVN release."""
    dry_run: DryRun = False
    wait: Wait = True


class UpgradeStage(Reply):
    """The progress of one host's upgrade."""

    host: str
    stage: str
    routers: list[str]
    """The routers that other gateways take over."""
    databases: list[str]
    """The databases whose leadership other hosts take over."""
    interrupted: list[str]
    dry_run: bool


class UpgradeAborted(Reply):
    """Whether the host was being upgraded."""

    host: str
    called_off: bool


class HostToUpgrade(Reply):
    """A host in the upgrade order."""

    host: str
    roles: list[str]
    versions: dict[str, str | None]
    behind: bool
    why: str
    costs: list[str]
    blocked: list[str]


class UpgradeInProgress(Reply):
    """The current or most recent upgrade of a host."""

    host: str
    stage: str


class UpgradePlan(Reply):
    """The hosts in upgrade order, and the schema version of each database."""

    cluster: str
    hosts: list[HostToUpgrade]
    schemas: dict[str, str | None]
    next: str | None
    under_way: UpgradeInProgress | None
    way_back: str
    ovn_path: str
