"""A record of each interface's configuration at its last move, which persists across reboots."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from ovenbird.host.addresses.move import AddressMove, Moved, permanent_config
from ovenbird.host.switch.link import is_given_to_userspace
from ovenbird.host.switch.underlay import Underlay, read_underlay, write_underlay
from ovenbird.model.layout import Layout
from ovenbird.plan.chassis import links as plan
from ovenbird.plan.chassis.links import Config, Item, config_of
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.system.abandoned_moves import OWN_UPLINK
from ovenbird.process.system.links import read_state


@dataclass(frozen=True, slots=True, kw_only=True)
class LastMove:
    """The configuration to wait for at the next boot."""

    bridge: str = ""
    slots: Sequence[str] = ()
    uses_ra: bool = False

    def is_complete(self, config: Config) -> bool:
        """Return whether the interface has all of its recorded configuration again."""
        return {item.slot for item in config}.issuperset(self.slots)


def _file(layout: Layout, interface: str) -> Path:
    return layout.state_dir / f"moved-{interface}.json"


def last_move(layout: Layout, interface: str) -> LastMove | None:
    """Return the last move of an interface, if there was one."""
    try:
        return LastMove(**json.loads(_file(layout, interface).read_text(encoding="utf-8")))
    except (FileNotFoundError, ValueError):
        return None


def forget_move(layout: Layout, interface: str) -> None:
    """Delete the record of an interface."""
    _file(layout, interface).unlink(missing_ok=True)
    remembered = layout.state_dir / "underlay.json"
    if (known := read_underlay(remembered)) and known.interface == interface:
        remembered.unlink()


def remember_move(layout: Layout, interface: str, moved: Moved, *, mtu: int) -> None:
    """Record a move. A move of the host's cluster address is also recorded in `underlay.json`."""
    config = plan.movable(permanent_config(moved))
    last = LastMove(bridge=moved.bridge, slots=[item.slot for item in config], uses_ra=moved.uses_ra)
    if last != last_move(layout, interface):
        write_atomically(_file(layout, interface), json.dumps(asdict(last)))
    if moved.own_address:
        simple = (item.words for item in config if item.kind == plan.ROUTE and " nexthop " not in item.words)
        routes = tuple(words.replace(f" dev {plan.LINK}", "") for words in simple if plan.LINK in words)
        addresses = plan.addresses_of(config)
        known = Underlay(
            interface=interface, mac=moved.mac, mtu=mtu, addresses=addresses, routes=routes, home=moved.bridge
        )
        write_underlay(known, layout.state_dir / "underlay.json")


async def adopt(layout: Layout, *, in_userspace: bool) -> None:
    """Adopt a move that an earlier version made in this boot and recorded only in `underlay.json`."""
    known = read_underlay(layout.state_dir / "underlay.json")
    if known is None or known.home == known.interface:
        return
    move = AddressMove(known.interface, layout, in_userspace=in_userspace)
    if move.moved is not None or last_move(layout, known.interface) is not None:
        return
    config = config_of(await read_state(), known.home)
    if not set(known.addresses).intersection(plan.addresses_of(config)):
        if not (in_userspace and await is_given_to_userspace(known.interface)):
            # The move was made in an earlier boot, not in this one.
            write_atomically(_file(layout, known.interface), json.dumps(asdict(LastMove(bridge=known.home))))
            return
        config = _config_of(known)  # the bridge disappeared when ovs-vswitchd exited
    given_up = str(layout.state_dir / OWN_UPLINK)
    move.save(Moved(bridge=known.home, mac=known.mac, config=config, given_up=given_up, uses_ra=plan.uses_ra(config)))


def _config_of(known: Underlay) -> Config:
    def item(kind: str, line: str) -> Item:
        family = 6 if ":" in line else 4
        slot = line if kind == plan.ADDRESS else plan.route_slot(f"unicast {line} table main", family)
        return Item(kind=kind, family=family, slot=slot, words=f"{line} dev {plan.LINK}")

    return (*(item(plan.ADDRESS, one) for one in known.addresses), *(item(plan.ROUTE, one) for one in known.routes))
