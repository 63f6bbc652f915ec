"""Guests in br-int: which port each claims, and whether OVN binds it to this host. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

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
    if bound and "ovn-installed" in ids:
        return bound
    return claimed_port(interface, kind, ids) or bound


def why_ignored(interface: str, kind: str, ids: Mapping[str, str]) -> str:
    """Return why an interface is not bound to the port that has its name, with the remedy; "" if it may be."""
    if kind == "patch" or port_of(interface, kind, ids):
        return ""
    return (
        f"its interface is not bound by its name, because it has the type {kind}; "
        f"run `ovs-vsctl set Interface {interface} external_ids:iface-id={interface}` on that host"
    )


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


BIND_GRACE_S = 15.0
"""How long a starting or migrating guest may be unbound."""
LOSSES, MEMORY_S = 3, 60.0
"""A port that loses its binding this often within this time is also claimed elsewhere."""
MAX_REPORTED = 30
"""The maximum number of ports that a host reports. More would have a common cause."""


@dataclass(frozen=True, slots=True)
class Guest:
    """The observed state of one guest."""

    installed_at: str
    """When its port was installed, as written by ovn-controller; "" while it is unbound."""
    since_s: float
    losses_s: tuple[float, ...] = ()
    """The recent times at which it lost its binding."""

    def is_flapping(self, now_s: float) -> bool:
        """Return whether it keeps losing its binding."""
        return len(self.losses_s) >= LOSSES and now_s - self.losses_s[-1] < BIND_GRACE_S

    def is_unstable(self, now_s: float) -> bool:
        """Return whether it is flapping, or has been unbound for too long."""
        return self.is_flapping(now_s) or (not self.installed_at and now_s - self.since_s >= BIND_GRACE_S)


def update_guests(before: Mapping[str, Guest], installed_at: Mapping[str, str], now_s: float) -> dict[str, Guest]:
    """Return the updated guests. `installed_at` maps each plugged-in port to its `ovn-installed-ts`, or "".

    ovn-controller records on each interface when it installed the port (`ovn-installed-ts`). While two guests claim the
    same port, its binding moves between their hosts twice a second.
    """
    guests = {}
    for port, timestamp in installed_at.items():
        guest = before.get(port, Guest(timestamp, now_s))
        losses_s = [at_s for at_s in guest.losses_s if at_s > now_s - MEMORY_S]
        if guest.installed_at != timestamp:
            # A new timestamp means that the binding was lost in between, even if no poll has seen that.
            if guest.installed_at:
                losses_s.append(now_s)
            guest = Guest(timestamp, now_s)
        guests[port] = replace(guest, losses_s=tuple(losses_s))
    return guests
