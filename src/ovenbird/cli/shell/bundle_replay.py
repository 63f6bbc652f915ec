"""Serves commands from the API responses recorded in a support bundle: `ovenbird --bundle FILE status`."""

import json
import time
from collections.abc import Iterator
from datetime import datetime
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from ovenbird.client.client import Client
from ovenbird.model.errors import Unavailable, UserError
from ovenbird.process.archive import MIB, BadArchive, members

MAX_RESPONSE_BYTES = 64 * MIB
"""`ovenbird bundle` omits responses of more than 16 Mi characters."""
_MANIFEST = "manifest.json"


class BundleClient(Client):
    """A client that replays the API responses recorded in a bundle."""

    def __init__(self, file: Path) -> None:
        super().__init__(())
        self._file = file

    def responses(self, method: str, path: str, body: Any, *, timeout_s: float) -> Iterator[dict[str, Any]]:
        """Yield the recorded response. Only GET requests are supported."""
        if method != "GET":
            hint = "omit --bundle to run the command on the cluster"
            raise UserError(f"{self._file} is a support bundle, which is read-only", code="is_bundle", hint=hint)
        try:
            answer = self._response(path)
        except (LookupError, TypeError, AttributeError, ValueError, OverflowError) as error:
            raise self._unreadable(f"its content is malformed: {error!r}") from None
        yield answer

    def _response(self, path: str) -> dict[str, Any]:
        url, parts = urlsplit(path), self._parts
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        name = next((name for name, entry in parts["files"].items() if entry["from"] == f"GET {url.path}"), "")
        answer = self._read(name) if name else {}
        lacks_hosts = url.path == "/v1/hosts" and "hosts" not in answer  # early builds listed only database members
        if not name or lacks_hosts or query.keys() - {"kind", "since_ms"}:
            lacking = {entry["from"]: entry["why"] for entry in parts["missing"].values()}
            why = str(lacking.get(f"GET {url.path}", ""))
            raise Unavailable(
                f"{self._file} does not contain that information", code="not_in_bundle", subject=path, evidence=why
            )
        if kind := query.get("kind"):
            answer["objects"] = [each for each in answer["objects"] if each["kind"].lower() == kind.lower()]
        if since := query.get("since_ms"):
            since_ms = int(since) - 1000 * (time.time() - datetime.fromisoformat(parts["made"]).timestamp())
            answer["events"] = [each for each in answer["events"] if each["at_ms"] >= since_ms]
        return answer

    @cached_property
    def _parts(self) -> dict[str, Any]:
        manifest = self._read(_MANIFEST)
        if not {"files", "missing", "made"} <= manifest.keys():
            raise self._unreadable(f"it has no valid {_MANIFEST}")
        return manifest

    def _read(self, name: str) -> dict[str, Any]:
        try:
            text = b""
            for member in members(self._file):
                if member.name.partition("/")[2] == name:
                    text = member.read(MAX_RESPONSE_BYTES)
            found = json.loads(text or "null")
        except (BadArchive, ValueError, RecursionError, MemoryError) as error:
            raise self._unreadable(str(error) or f"{name} does not fit in memory") from None
        if not isinstance(found, dict):
            raise self._unreadable(f"it has no valid {name}")
        return found

    def _unreadable(self, evidence: str) -> UserError:
        hint = "create one with `ovenbird bundle`"
        return UserError(
            f"{self._file} is not a readable support bundle", code="bad_bundle", evidence=evidence, hint=hint
        )
