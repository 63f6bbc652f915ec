"""The history of the desired state: what each recent revision replaced, stored in the `History` table.

A revision's row is written in the transaction that creates the revision. It holds only the previous values. The new
values are the previous values of a later revision, or else the current objects, so the history is usable only as an
unbroken sequence up to the current revision. A detachment is not a revision; it gets a row of its own, which carries
the number of the next revision.

Central hosts replicate only the size of each row, and read the content on demand. Other hosts do neither. Passwords are
never stored: only Host objects have any, and those are not rolled back.
"""

import asyncio
import json
import zlib
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from ovenbird.controller.store.records import AttachmentRecord, UnreadableRow, object_row, read_object
from ovenbird.model import untrusted_json
from ovenbird.model.errors import Refused
from ovenbird.model.objects.kinds import Declared, Key
from ovenbird.model.redaction import secrets_in, without_passwords
from ovenbird.ovsdb import Client, Transaction
from ovenbird.plan.admission.hosts import HOST_KINDS
from ovenbird.plan.objects.change import Change, change_of
from ovenbird.plan.objects.inventory import InventoryView

TABLE = "History"
REPLICATED_COLUMNS = ("revision", "size")
MAX_REVISIONS = 1000
MAX_BYTES = 8 * 2**20
"""Limit for all rows together, each counted as at least `MIN_ROW_BYTES`."""
MIN_ROW_BYTES = 1024
MAX_REVISION_BYTES = 2 * 2**20
"""Limit for one revision, as stored. The deletion of 60,000 ports takes 1.3 MiB."""
MAX_TEXT_BYTES = 32 * 2**20
"""Limit for one revision before compression."""
BACKUP_HINT = "restore a backup instead: `ovenbird backup list` on a central host shows them"
_ATTACHMENT = "Attachment"


@dataclass(frozen=True, slots=True)
class Previous:
    """What one transaction replaces, in stored form."""

    revision: int
    content: str
    """Compressed lines of kind, name, spec and assigned values; "" if they are too large."""
    port: str = ""
    """The port, if the transaction only detaches it."""


def of_revision(revision: int, changes: Iterable[Change], detached: Iterable[AttachmentRecord] = ()) -> Previous:
    """Return what a revision replaces: objects, and the attachments of the ports that it deletes."""

    def lines() -> Iterator[str]:
        yield from map(_attachment_line, detached)
        for change in changes:
            old = hide_passwords(change.old, change.new)
            row = object_row(old) if old is not None else {"spec": "", "assigned": ""}
            yield f"{change.key.kind}\t{change.key.name}\t{row['spec']}\t{row['assigned']}\n"

    return Previous(revision, _pack(lines()))


def of_detachment(next_revision: int, attachment: AttachmentRecord) -> Previous:
    """Return what a detachment replaces, which a rollback needs if the port is deleted afterwards."""
    return Previous(next_revision, _pack([_attachment_line(attachment)]), attachment.port)


def _attachment_line(attachment: AttachmentRecord) -> str:
    return f"{_ATTACHMENT}\t{attachment.port}\t{json.dumps(attachment.spec)}\t{attachment.node}\n"


def _pack(lines: Iterable[str]) -> str:
    compressor, packed, text_bytes = zlib.compressobj(level=3), bytearray(), 0
    for line in lines:
        data = line.encode()
        packed += compressor.compress(data)
        text_bytes += len(data)
        if text_bytes > MAX_TEXT_BYTES or len(packed) > MAX_REVISION_BYTES:
            return ""
    content = b64encode(packed + compressor.flush()).decode()
    return content if len(content) <= MAX_REVISION_BYTES else ""


def hide_passwords(declared: Declared | None, successor: Declared | None) -> Declared | None:
    """Return an object without its passwords. Those that its successor does not have are marked as replaced."""
    if declared is None or declared.kind not in HOST_KINDS:
        return declared
    kept = set(secrets_in(successor.spec.model_dump(mode="json"))) if successor is not None else None
    spec = without_passwords(json.loads(object_row(declared)["spec"]), kept)
    return replace(declared, spec=type(declared.spec).model_validate_json(json.dumps(spec)))


def record(txn: Transaction, previous: Previous, there: Iterable[Mapping[str, Any]]) -> None:
    """Add a row to a transaction, and delete the oldest of the existing rows (`there`) beyond the limits."""
    sizes = Counter[int]()
    for row in there:
        sizes[row["revision"]] += max(row["size"], MIN_ROW_BYTES)
    # Nothing before a revision that is too large can be reached any more.
    expired = previous.revision - (MAX_REVISIONS if previous.content else 1)
    total = max(len(previous.content), MIN_ROW_BYTES)
    for revision in sorted(sizes, reverse=True):
        total += sizes[revision]
        if total > MAX_BYTES:
            expired = max(expired, revision)
            break
    if sizes and min(sizes) <= expired:
        txn.delete(TABLE, where=[("revision", "<=", expired)])
    identity = {"revision": previous.revision, "port": previous.port}
    if previous.port:
        txn.delete(TABLE, where=[(column, "==", value) for column, value in identity.items()])
    txn.insert(TABLE, {**identity, "size": len(previous.content), "content": previous.content})


class _Line(NamedTuple):
    key: Key
    spec: str
    """"" if the object did not exist."""
    assigned: str
    """For an attachment, its host."""


@dataclass(frozen=True, slots=True)
class Since:
    """The history after one revision, up to a later one. With large revisions, call its methods in a thread."""

    rows: Sequence[Previous]
    """Oldest first."""

    def earlier_state(self, ports: Container[str]) -> tuple[dict[Key, Declared | None], list[AttachmentRecord]]:
        """Return the earlier value of each object that has changed since; None if it did not exist.

        Also returns the attachment that each port had last before it was deleted. `ports` are those that exist now.
        """
        objects: dict[Key, Declared | None] = {}
        attachments: dict[str, AttachmentRecord] = {}
        recreated = set[str]()
        for line in _lines(self.rows):
            kind, name = line.key
            if kind == _ATTACHMENT:
                if name not in recreated:
                    spec = untrusted_json.read_object(line.spec)
                    attachments[name] = AttachmentRecord(port=name, node=line.assigned, spec=spec)
            elif line.key not in objects:
                objects[line.key] = _object(line)
            elif kind == "Port" and not line.spec:
                recreated.add(name)
        deleted = (port for port in sorted(attachments) if port in recreated or port not in ports)
        return objects, [attachments[port] for port in deleted if objects.get(Key("Port", port))]

    def first_changes(self, current: Mapping[str, Mapping[str, Declared]]) -> list[Change]:
        """Return the changes of the first revision, without passwords. `current` has the objects by kind and name."""
        first, *later = (row for row in self.rows if not row.port)
        old = {line.key: _object(line) for line in _lines([first]) if line.key.kind != _ATTACHMENT}
        new: dict[Key, Declared | None] = {}
        for line in _lines(later):
            if line.key in old and line.key not in new:
                new[line.key] = _object(line)
        after = {key: new[key] if key in new else current[key.kind].get(key.name) for key in old}
        return [change_of(key, old[key], hide_passwords(after[key], None)) for key in old]


def changed_keys(row: Previous) -> list[Key]:
    """Return the objects that a revision has changed; none if it was too large. Raises Refused."""
    return [line.key for line in _lines([row]) if line.key.kind != _ATTACHMENT]


def differing_hosts(earlier: Mapping[Key, Declared | None], inventory: InventoryView) -> list[Key]:
    """Return the Host and Cluster objects that differ from their earlier values."""
    return sorted(
        key
        for key, old in earlier.items()
        if key.kind in HOST_KINDS
        if change_of(key, old, hide_passwords(inventory.get(key), None)).action != "unchanged"
    )


async def read_since(client: Client, revision: int, current: int, *, timeout_s: float) -> Since:
    """Read the history after `revision` up to `current`. Raises Refused unless it is complete, or OvsdbError."""
    txn = Transaction()
    txn.select(TABLE, where=[("revision", ">", revision), ("revision", "<=", current)])
    found = (await client.transact(txn, timeout_s=timeout_s)).rows(0)
    rows = [Previous(row["revision"], row["content"], row["port"]) for row in found]
    _check_complete({row.revision: row.content for row in rows if not row.port}, revision, current)
    return Since(sorted(rows, key=lambda row: (row.revision, not row.port)))


async def earlier_values(client: Client, key: Key, revision: int, *, timeout_s: float) -> list[Declared]:
    """Return the values that an object has lost from this revision on, as far as the history has them."""
    txn = Transaction()
    txn.select(TABLE, where=[("revision", ">=", revision)])
    found = (await client.transact(txn, timeout_s=timeout_s)).rows(0)
    rows = [Previous(row["revision"], row["content"]) for row in found if row["content"]]
    lines = await asyncio.to_thread(lambda: [line for line in _lines(rows) if line.key == key])
    return list(filter(None, map(_object, lines)))


def _check_complete(contents: Mapping[int, str], revision: int, current: int) -> None:
    oldest = current
    while contents.get(oldest):
        oldest -= 1
    if oldest <= revision:
        return
    if oldest in contents:
        code, why = "revision_too_large", f"revision {oldest} was too large to keep its previous values"
    else:
        code, why = "revision_too_old", f"the previous values of revision {oldest} are not kept"
    raise Refused(f"the history starts with the state at revision {oldest}: {why}", code=code, hint=BACKUP_HINT)


def _lines(rows: Iterable[Previous]) -> Iterator[_Line]:
    for row in rows:
        try:
            text = zlib.decompressobj().decompress(b64decode(row.content), MAX_TEXT_BYTES).decode()
            for line in text.split("\n")[:-1]:
                kind, name, spec, assigned = line.split("\t")
                yield _Line(Key(kind, name), spec, assigned)
        except (ValueError, zlib.error) as error:
            raise _unreadable(f"revision {row.revision}", error) from error


def _object(line: _Line) -> Declared | None:
    row = {"kind": line.key.kind, "name": line.key.name, "spec": line.spec, "assigned": line.assigned, "revision": 0}
    try:
        return read_object(row) if line.spec else None
    except UnreadableRow as error:
        raise _unreadable(str(line.key), error) from error


def _unreadable(subject: str, error: Exception) -> Refused:
    return Refused(
        f"this version of Ovenbird cannot read the history of {subject}",
        code="unreadable_history",
        subject=subject,
        evidence=str(error),
        hint=f"if a newer version wrote it, upgrade this host; otherwise {BACKUP_HINT}",
    )
