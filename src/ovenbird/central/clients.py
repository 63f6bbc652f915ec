"""The clients that a central host admits. A local copy keeps them connected while the Ovenbird database is down."""

import json
from collections.abc import Mapping
from contextlib import suppress

from ovenbird.model.layout import Layout
from ovenbird.model.records.clients import DatabaseClient, read_clients
from ovenbird.model.records.marks import CLIENT_MARK, UUID_MARK
from ovenbird.model.untrusted_json import read_object
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.system.cluster_uuid import read_cluster_uuid


class KnownClients:
    """The clients as this host saw them last."""

    def __init__(self, layout: Layout) -> None:
        self._file = layout.clients_file
        self._stored: dict[str, str] = {}
        with suppress(OSError, ValueError):
            found = {key: str(text) for key, text in read_object(self._file.read_text()).items()}
            self._stored = found if found.get(UUID_MARK) == read_cluster_uuid(layout) else {}

    def current(self, marks: Mapping[str, str]) -> tuple[DatabaseClient, ...]:
        """Return the clients in the marks, or those in the copy until the marks have been read."""
        if UUID_MARK not in marks:
            return read_clients(self._stored)
        found = {key: text for key, text in marks.items() if key.startswith(CLIENT_MARK)}
        found |= {UUID_MARK: marks[UUID_MARK]} if found else {}
        if found != self._stored:
            with suppress(OSError):  # a full disk must not lock anyone out; the next call retries
                write_atomically(self._file, json.dumps(found))
                self._stored = found
        return read_clients(found)
