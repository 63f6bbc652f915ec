"""The files from which a restarted agent, or a rebooted host, knows its containers."""

import json
from collections.abc import Iterator, MutableMapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ovenbird.host.workloads.namespace import workload_port
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.untrusted_json import read_object
from ovenbird.plan.chassis.switch import WantedPort
from ovenbird.plan.workloads.containers import ContainerSettings
from ovenbird.process.atomic_file import read_or_empty, write_atomically

MARK = "container:"
"""The ownership tag of a container's Open vSwitch port is this and the name of its interface."""
MAX_ENTRIES = 10_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """The veth pair of one container."""

    port: str
    owner: str
    """Identifies its namespace, or the engine's endpoint."""
    host_end: str
    inner: str
    settings: ContainerSettings
    is_handed_over: bool = False
    """Whether the engine itself moves the inner end from the host into the container, and back."""
    refusal: str = ""
    """Why it will never be added to br-int."""

    @property
    def switch_port(self) -> WantedPort:
        """Its port on br-int."""
        return workload_port(self.host_end, MARK + self.host_end, self.port, self.settings.link)


class Records[T](MutableMapping[str, T]):
    """Dataclasses by name, in a JSON file that exists only while there are any. The oldest make room for new ones."""

    def __init__(self, kind: type[T], file: Path) -> None:
        self._file = file
        stored = read_object(read_or_empty(file)).items()
        self._entries = {name: entry for name, raw in stored if (entry := from_json(kind, raw)) is not None}

    def __getitem__(self, name: str) -> T:
        return self._entries[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)

    def __setitem__(self, name: str, entry: T) -> None:
        """Store an entry, or raise `OSError` and change nothing."""
        if self._entries.get(name) != entry:
            entries = dict([*self._entries.items(), (name, entry)][-MAX_ENTRIES:])
            self._save(entries)
            self._entries = entries

    def __delitem__(self, name: str) -> None:
        del self._entries[name]
        with suppress(OSError):  # a full disk must not keep a container from stopping
            self._save(self._entries)

    def _save(self, entries: dict[str, T]) -> None:
        if entries:
            write_atomically(self._file, json.dumps(to_json(entries), indent=1))
        else:
            self._file.unlink(missing_ok=True)
