"""Reads the passwords of BGP sessions from files on the gateway, so that no other host and no backup has them."""

import logging
from dataclasses import replace

from ovenbird.model.cluster import Bgp
from ovenbird.model.layout import Layout
from ovenbird.model.objects.cluster import checked_password

UNUSABLE = "bgp.password_unusable"

_log = logging.getLogger(__name__)


class Passwords:
    """The passwords of one gateway. A file overrides a declared password, and one that is unusable changes nothing."""

    def __init__(self, bgp: Bgp, layout: Layout) -> None:
        self._bgp = bgp
        self._directory = layout.bgp_passwords
        self._last: dict[str, str] = {}
        self._unusable: set[str] = set()

    def applied(self) -> Bgp:
        """Return the settings with the current passwords."""
        neighbors = (replace(one, password=self._read(one.address) or one.password) for one in self._bgp.neighbors)
        return replace(self._bgp, neighbors=tuple(neighbors))

    def _read(self, address: str) -> str:
        file = self._directory / address
        try:
            text = file.read_text("utf-8-sig", "replace") if file.exists() else ""
            self._last[address] = checked_password(text.rstrip("\n"))
            self._unusable.discard(address)
        except (OSError, ValueError) as error:
            if address not in self._unusable:
                _log.error(UNUSABLE, extra={"file": str(file), "error": str(error)})
            self._unusable.add(address)
        return self._last.get(address, "")
