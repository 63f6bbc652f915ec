"""Watches all database members and reports roles, controller epochs and gateway claims as one history.

Each member is watched separately and the observations are merged (`MergedHistory`), so that a lost member hides no
change and a lagging member adds no false one. This observer must not write.
"""

import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from ovenbird.model.cluster import Database, Role
from ovenbird.model.layout import Layout
from ovenbird.plan.election.leadership import CONTROL_NAME, EPOCH, HOLDER, REVISION
from ovenbird_lab.drill.record.databases import MergedHistory
from ovenbird_lab.drill.record.record import EPOCH_CHANGED, GATEWAY_CLAIMED, MEMBER_WATCHED, ROLE_CHANGED, Event
from ovenbird_lab.drill.watch.member_watch import MemberEndpoint, MemberWatch
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

TABLES: dict[Database, dict[str, tuple[str, ...]]] = {
    Database.NB: {"Address_Set": ("name", "external_ids")},
    Database.SB: {"Chassis": ("name",), "Port_Binding": ("logical_port", "type", "chassis")},
    Database.OVENBIRD: {},
}


class DatabaseWatch:
    """Watches all members of all databases. Run the coroutines in `watches`; `on_event` receives each event."""

    def __init__(self, places: Sequence[MemberEndpoint], on_event: Callable[[Event], None]) -> None:
        self._report = on_event
        # Epochs and revisions only increase, so a state that was seen before comes from a lagging member.
        self._epochs: MergedHistory[tuple[int, str, int]] = MergedHistory(recurs=False)
        self._claims: dict[str, MergedHistory[str]] = {}
        on_rows = {Database.NB: self._nb_changed, Database.SB: self._sb_changed}
        self._members = [
            MemberWatch(
                place,
                tables=TABLES[place.database],
                on_role=self._role_changed,
                on_lost=self._lost,
                on_visibility=self._visibility_changed,
                on_rows=on_rows.get(place.database, lambda _member, _first: None),
            )
            for place in places
        ]

    @property
    def watches(self) -> Mapping[str, Callable[[], Awaitable[None]]]:
        """The coroutine functions to run while watching, by member name."""
        return {member.place.name: member.run for member in self._members}

    def _emit(self, kind: str, subject: str, what: str, data: dict[str, Any]) -> None:
        self._report(Event(at_ns=time.time_ns(), kind=kind, subject=subject, what=what, data=data))

    def _lost(self, member: MemberWatch) -> None:
        self._epochs.disconnected(member.place.name)
        for history in self._claims.values():
            history.disconnected(member.place.name)

    def _visibility_changed(self, member: MemberWatch) -> None:
        place = member.place
        data = {"database": place.database.short, "node": place.node, "sight": member.visibility}
        self._emit(MEMBER_WATCHED, place.name, f"visibility of {place.name}: {member.visibility}", data)

    def _role_changed(self, member: MemberWatch) -> None:
        member_role, place = member.member_role, member.place
        data = {
            "database": place.database.short,
            "node": place.node,
            "role": member_role.role,
            "term": member_role.term,
            "sid": member_role.sid,
            "cid": member_role.cid,
        }
        term = f" in term {member_role.term}" if member_role.term else ""
        self._emit(ROLE_CHANGED, member.place.name, f"{member.place.name} is {member_role.role}{term}", data)

    def _nb_changed(self, member: MemberWatch, first: bool) -> None:
        for row in member.rows.get("Address_Set", {}).values():
            if row.get("name") != CONTROL_NAME:
                continue
            ids = dict(row["external_ids"][1])
            state = (_number(ids.get(EPOCH)), str(ids.get(HOLDER, "")), _number(ids.get(REVISION)))
            if self._epochs.observe(member.place.name, state, first=first):
                data = {"epoch": state[0], "holder": state[1], "revision": state[2], "member": member.place.name}
                what = f"{state[1]} wrote revision {state[2]} to NB in epoch {state[0]}"
                self._emit(EPOCH_CHANGED, CONTROL_NAME, what, data)

    def _sb_changed(self, member: MemberWatch, first: bool) -> None:
        names = {uuid: str(row["name"]) for uuid, row in member.rows.get("Chassis", {}).items()}
        for row in member.rows.get("Port_Binding", {}).values():
            if row["type"] != "chassisredirect":
                continue
            port, chassis = str(row["logical_port"]), names.get(_reference(row["chassis"]), "")
            history = self._claims.setdefault(port, MergedHistory(recurs=True))
            if history.observe(member.place.name, chassis, first=first):
                what = f"{chassis} claimed {port}" if chassis else f"{port} is not bound to a chassis"
                self._emit(GATEWAY_CLAIMED, port, what, {"chassis": chassis})


def lab_members(lab: Lab) -> list[MemberEndpoint]:
    """Return the endpoints of all database members of a lab, using each host's local sockets."""
    centrals = [node for node in lab.nodes.values() if node.spec and Role.CENTRAL in node.spec.roles]
    return [_place(database, node) for database in Database for node in centrals]


def _place(database: Database, node: Node) -> MemberEndpoint:
    stem = Layout().database_run(database)
    return MemberEndpoint(
        database=database,
        node=node.name,
        remote=lambda: f"unix:{node.path(f'{stem}.sock')}",
        control=lambda: str(node.path(f"{stem}.ctl")),
    )


def _number(text: str | None) -> int:
    return int(text) if text and text.isdigit() else 0


def _reference(wire: Any) -> str:
    return str(wire[1]) if isinstance(wire, list) and wire[0] == "uuid" else ""
