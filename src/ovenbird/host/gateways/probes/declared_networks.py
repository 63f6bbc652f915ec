"""Follows the declared objects that say what a gateway probes, and keeps them for a start without the databases."""

import asyncio
import json
import logging
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Client, Replica
from ovenbird.process.atomic_file import read_or_empty, write_atomically
from ovenbird.process.tasks import run_together

NOT_SAVED = "next_hops.not_saved"
NOT_RESTORED = "next_hops.not_restored"
TABLES = {"Object": ("kind", "name", "spec")}
WHERE = {"Object": [("kind", "==", kind) for kind in ("ExternalNetwork", "Router")]}
RETRY_S = 30.0

Spec = Mapping[str, Any]
"""As it is stored. That of another version may have fewer or more fields."""

_log = logging.getLogger(__name__)


class DeclaredNetworks:
    """Calls `on_change` with the ExternalNetworks by name, and with the routers that have static routes."""

    def __init__(
        self, client: Client, file: Path, on_change: Callable[[Mapping[str, Spec], Sequence[Spec]], None]
    ) -> None:
        self._client = client
        self._file = file
        self._on_change = on_change
        self._text = ""
        self._is_unsaved = asyncio.Event()

    async def run(self) -> None:
        """Follow them until cancelled. While the databases are unreachable, the last known ones stay in effect."""
        self._restore()
        await run_together(self._follow, self._save)

    def _restore(self) -> None:
        self._text = read_or_empty(self._file)
        if not self._text:
            return
        saved = read_object(self._text)
        try:
            self._on_change(saved["networks"], saved["routers"])
        except (AttributeError, KeyError, TypeError, ValueError) as error:  # it is replaced once the databases respond
            _log.warning(NOT_RESTORED, extra={"file": str(self._file), "error": repr(error)})

    async def _follow(self) -> None:
        async with Replica(self._client, TABLES, where=WHERE) as replica:
            async for _ in replica.changes():
                rows = sorted(replica.table("Object").values(), key=lambda row: row["name"])
                networks = {row["name"]: read_object(row["spec"]) for row in rows if row["kind"] == "ExternalNetwork"}
                specs = (read_object(row["spec"]) for row in rows if row["kind"] == "Router")
                routers = [spec for spec in specs if spec.get("routes")]
                self._on_change(networks, routers)
                text = json.dumps({"networks": networks, "routers": routers})
                if text != self._text:
                    self._text = text
                    self._is_unsaved.set()

    async def _save(self) -> None:
        """Write in a thread of its own task, because a slow disk must delay no probe."""
        while True:
            await self._is_unsaved.wait()
            self._is_unsaved.clear()
            try:
                await asyncio.to_thread(write_atomically, self._file, self._text)
            except OSError as error:
                _log.warning(NOT_SAVED, extra={"file": str(self._file), "error": str(error)})
                await asyncio.sleep(RETRY_S)
                self._is_unsaved.set()
