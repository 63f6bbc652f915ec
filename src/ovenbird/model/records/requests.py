"""One-time requests to hosts, stored in the table `Request`.

A request exists only while a client waits for the results, which hosts return in their host reports.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field

from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.untrusted_json import read_object


@dataclass(frozen=True, slots=True, kw_only=True)
class HostRequest:
    """The fields common to all requests."""

    id: str
    until_s: int
    """Unix time in seconds at which the request expires."""

    def to_text(self) -> str:
        """Serialize the request for the database."""
        return json.dumps(to_json(self), separators=(",", ":"))


def read_request[O: "HostRequest"](kind: type[O], text: str) -> O | None:
    """Parse a stored request. Return None if the text is not a valid request."""
    return from_json(kind, read_object(text))


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowCountRequest(HostRequest):
    """A request for the counters of several sets of flows."""

    cookies: Mapping[str, tuple[int, ...]]
    """Label -> cookies of the flows to sum up."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowCountReport:
    """A host's results for the latest `FlowCountRequest`."""

    id: str
    counts: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    """Label -> packets and bytes. Labels without traffic are omitted."""
    trouble: str = ""
    """Why the counters could not be read."""
