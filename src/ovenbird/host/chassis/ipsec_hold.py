"""What the start of a chassis waits for if its tunnels are encrypted."""

import asyncio

from ovenbird.model.cluster import IpsecStage


class IpsecHold:
    """Written by `host.ipsec.tunnels`."""

    def __init__(self, stage: IpsecStage = IpsecStage.OFF) -> None:
        self.is_used = stage is not IpsecStage.OFF
        self.may_start = asyncio.Event()
        """Set once ovs-vswitchd cannot send plaintext that it should not."""
        self.has_keys = False
        """Whether the tunnels may open."""
        if not stage.encrypts:
            self.release()

    def release(self) -> None:
        """Wait for nothing."""
        self.may_start.set()
        self.has_keys = True
