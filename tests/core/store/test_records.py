"""Stored objects round-trip, and an unreadable row is reported instead of guessed at."""

import pytest

from ovenbird.controller.store.records import UnreadableRow, object_row, read_attachment, read_object
from ovenbird.model.objects.kinds import Assigned, Declared, Network, Port

PORT = Declared(
    kind="Port",
    name="vm1",
    spec=Port(network="blue", port_security=False),
    assigned=Assigned(address="10.0.0.2", mac="0a:00:00:00:00:01"),
    revision=7,
)
NETWORK = Declared(kind="Network", name="blue", spec=Network(cidr="10.0.0.0/24", dns=("192.0.2.1",)), revision=1)


@pytest.mark.parametrize("declared", [PORT, NETWORK])
def test_stored_object_round_trips(declared: Declared) -> None:
    assert read_object(object_row(declared)) == declared


@pytest.mark.parametrize(
    "column",
    [{"kind": "Teleport"}, {"spec": "{"}, {"spec": '{"network": "blue", "newer": 1}'}, {"assigned": '{"newer": 1}'}],
)
def test_unknown_content_makes_the_row_unreadable(column: dict[str, str]) -> None:
    with pytest.raises(UnreadableRow):
        read_object({**object_row(PORT), **column})


def test_attachment_with_invalid_json_has_empty_details() -> None:
    row = {"port": "vm1", "node": "h1", "spec": "[1]", "status": ""}
    assert (read_attachment(row).spec, read_attachment(row).status) == ({}, {})
