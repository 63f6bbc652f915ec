"""The checks that operations share before they start. Quorum checks are in `plan.raft.quorum`. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from ovenbird.model.errors import Problem


@dataclass(frozen=True, slots=True, kw_only=True)
class Requirements:
    """What an operation needs of the cluster."""

    reporting: Collection[str] = ()
    """Hosts whose agents must be reporting."""
    same_version: bool = False
    """Whether those hosts must run the same version of Ovenbird as this host."""
    current_schemas: bool = False
    unpaused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Readiness:
    """What one central host observes."""

    own_version: str
    versions: Mapping[str, str]
    """The Ovenbird version of each host whose agent is reporting."""
    has_old_schemas: bool = False
    is_paused: bool = False


def preflight_problems(needs: Requirements, seen: Readiness) -> Iterator[Problem]:
    """Yield every requirement that is not met."""
    if needs.unpaused and seen.is_paused:
        yield Problem(message="the cluster is paused", hint="run `ovenbird resume`")
    if needs.current_schemas and seen.has_old_schemas:
        yield Problem(message="NB or SB has an older schema than this host's OVN", hint="run `ovenbird upgrade` first")
    for name in needs.reporting:
        if name not in seen.versions:
            hint = f"run `systemctl status ovenbird` on {name}, or remove the host if it is permanently lost"
            yield Problem(message="its agent is not reporting", kind="Host", name=name, hint=hint)
        elif needs.same_version and seen.versions[name] != seen.own_version:
            message = f"it runs Ovenbird {seen.versions[name]}, but this host runs {seen.own_version}"
            yield Problem(message=message, kind="Host", name=name, hint="install the same version on both hosts")
