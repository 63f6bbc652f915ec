"""Determines which Port a br-int interface claims, and which `external_ids` bind it to that Port. Pure."""

from __future__ import annotations

from collections.abc import Mapping

IFACE_ID = "iface-id"
REPLACED = "ovenbird-replaced-iface-id"
"""Holds the previous `iface-id` until the Ovenbird database has confirmed that the Port is declared."""


def claimed_port(interface: str, kind: str, ids: Mapping[str, str]) -> str:
    """Return the port name that an interface is waiting to be bound to; "" if it is bound or is not a guest's."""
    if profile := ids.get("port-profile"):
        return profile if ids.get(IFACE_ID) != profile or REPLACED in ids else ""
    return interface if kind in ("", "system") and IFACE_ID not in ids else ""


def port_of(interface: str, kind: str, ids: Mapping[str, str]) -> str:
    """Return the port that an interface is bound to, or else the name that it claims, which may be misspelled."""
    bound = ids.get(IFACE_ID, "")
    return bound if bound and "ovn-installed" in ids else claimed_port(interface, kind, ids) or bound


def binding_keys(port: str, ids: Mapping[str, str], *, is_declared: bool | None) -> dict[str, str | None]:
    """Return the keys to change on an interface that claims a port; None removes a key.

    While it is unknown whether the Port is declared, the guest is bound anyway: it must not depend on the Ovenbird
    database for its network. An `iface-id` that this replaces is restored if the Port turns out not to exist.
    """
    present = ids.get(IFACE_ID)
    if present == port:
        if is_declared is None or REPLACED not in ids:
            return {}
        return {REPLACED: None} if is_declared else {REPLACED: None, IFACE_ID: ids[REPLACED]}
    if is_declared is None:
        return {IFACE_ID: port, REPLACED: present} if present else {IFACE_ID: port}
    return {IFACE_ID: port} if is_declared else {}
