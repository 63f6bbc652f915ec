"""Starts the encryption of tunnels when it is first needed. Until then, its modules are not even loaded."""

import asyncio

from ovenbird.model.cluster import Cluster, Host, IpsecStage
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import HostFacts
lazy from ovenbird.host.chassis.chassis import Chassis
lazy from ovenbird.host.ipsec.tunnels import EncryptedTunnels


class IpsecTask:
    """The task of one chassis."""

    def __init__(self, host: Host, chassis: Chassis, layout: Layout) -> None:
        self._arguments = host, chassis, layout
        self._needed = asyncio.Event()
        self._tunnels: EncryptedTunnels | None = None
        if chassis.cluster.ipsec is not IpsecStage.OFF or layout.ipsec_policies.exists():
            self._needed.set()

    def follow_hosts(self, cluster: Cluster) -> None:
        """Take a configuration with other hosts or another stage."""
        if self._tunnels is not None:
            self._tunnels.changed.set()
        elif cluster.ipsec is not IpsecStage.OFF:
            self._needed.set()

    def add_facts(self, facts: HostFacts) -> HostFacts:
        """Return the host report with the state of the encryption."""
        return self._tunnels.add_facts(facts) if self._tunnels is not None else facts

    async def run(self) -> None:
        """Run until cancelled."""
        await self._needed.wait()

        self._tunnels = EncryptedTunnels(*self._arguments)
        await self._tunnels.run()
