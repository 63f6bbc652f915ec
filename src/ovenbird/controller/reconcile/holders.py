"""Follows virtual IPs from holder to holder, because the health checks of load balancers probe the holder's port."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.store.store import Store
from ovenbird.model.objects.kinds import Key, Port


class Holders:
    """The holders that the reconciler compiles load balancers with."""

    def __init__(self, store: Store, nb: NbWatch, sb: SbWatch) -> None:
        self._store, self._nb, self._sb = store, nb, sb
        self.announced: Mapping[str, str] = {}
        """Virtual IP -> holder. It keeps its last value while SB cannot be read."""

    def take_over(self) -> None:
        """Start with the holders that the previous controller wrote to NB."""
        inventory, found = self._store.inventory, {}
        for row in self._nb.index.rows("Load_Balancer").values():
            for address, mapping in row.columns.get("ip_port_mappings", {}).items() if row.owner else ():
                probed = mapping.partition(":")[0]
                port = inventory.spec(Port, probed)
                with contextlib.suppress(ValueError):  # not an IPv4 address
                    target = inventory.address_owner(Key("Network", port.network), address) if port else None
                    if target and target.name != probed:
                        found[target.name] = probed
        self.announced = found

    def follow(self) -> set[Key]:
        """Read the holders from SB, and return the load balancers with a target that has moved."""
        if not self._sb.synced:
            return set()
        before, self.announced = self.announced, self._sb.announced()
        moved = (Key("Port", name) for name, _ in before.items() ^ self.announced.items())
        return {user for port in moved for user in self._store.inventory.users(port) if user.kind == "LoadBalancer"}
