"""Finds the routers that can make a trial, and the gateways that they could move to. Pure."""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from ovenbird.plan.gateways.health.avoidance import NOTHING, Record
from ovenbird.plan.gateways.snapshot import Snapshot, eligible_gateways, gateway_hosts
from ovenbird.plan.gateways.values import DEFAULT_DELAY_S, Failback, Fault, Gateways


@dataclass(frozen=True, slots=True)
class TrialRouters:
    """The gateway ports behind one next hop whose planned move keeps their connections."""

    snapshot: Snapshot
    gateways: Gateways
    records: Mapping[str, Record]
    preferred: Mapping[str, str]
    """Of the declared ports."""
    next_hop: str

    def active(self, port: str) -> str | None:
        """Return a port's active gateway."""
        return self.snapshot.active.get(port)

    def has_router(self, gateway: str) -> bool:
        """Return whether a gateway is active for one of the ports."""
        return any(self.active(port) == gateway for port in self._movable())

    def moves_from(self, gateway: str) -> list[tuple[str, str]]:
        """Return each port of a gateway with each standby that could take it now, the cheapest move first."""
        ports = self.snapshot.ports
        hosts = gateway_hosts(self.snapshot.cluster, self.snapshot.reports)
        choices = []
        for port in self._movable():
            if self.active(port) == gateway and port not in self.gateways.stalled:
                ready = eligible_gateways(ports, port, hosts).intersection(self.gateways.healthy_since_s)
                faults, size = self._other_faults(port), len(ports.groups[port])
                # A standby that loses some packets is still better than a gateway that passes none.
                choices += [
                    (fault, standby in self.gateways.drained, size, port, standby)
                    for standby in ready - {gateway}
                    if (fault := faults.get(standby, Fault.NONE)) < Fault.DEAD_FAMILY
                ]
        return [choice[-2:] for choice in sorted(choices)]

    def returning_to(self, gateway: str) -> dict[str, float]:
        """Return the ports that would return to a gateway, each with its delay in seconds."""
        if gateway in self.gateways.drained:
            return {}
        elsewhere = [port for port in self._movable() if self.active(port) != gateway]
        failbacks = {port: self._failback(port) for port in elsewhere}
        delays_s = {port: delay_s for port, (preferred, delay_s) in failbacks.items() if preferred == gateway}
        if not delays_s:  # without a trial, all routers would leave their last resort at once
            hosts = gateway_hosts(self.snapshot.cluster, self.snapshot.reports)
            on_drained = (port for port in elsewhere if self.active(port) in self.gateways.drained)
            delays_s = {
                port: 0.0 for port in on_drained if gateway in eligible_gateways(self.snapshot.ports, port, hosts)
            }
        return {port: delay_s if self._may_move(port, gateway) else math.inf for port, delay_s in delays_s.items()}

    def _failback(self, port: str) -> tuple[str, float]:
        """Return the gateway that a port fails back to, or "", and its delay."""
        ports = self.snapshot.ports
        if (declared := ports.declared.get(port)) is None:
            request = self.snapshot.requests.get(port)
            return request.gateway if request else ports.foreign[port].gateways.owner_order[0], DEFAULT_DELAY_S
        preferred = "" if declared.failback is Failback.MANUAL else self.preferred.get(port, "")
        return preferred, declared.delay_s if declared.failback is Failback.DELAYED else 0.0

    def _may_move(self, port: str, gateway: str) -> bool:
        is_ready = gateway in self.gateways.healthy_since_s and not self._other_faults(port).get(gateway)
        return is_ready and port not in self.gateways.stalled

    def _other_faults(self, port: str) -> dict[str, Fault]:
        """Return each gateway's worst fault that needs no trial."""
        return {
            gateway: max((finding.fault for finding in standing.faults if not finding.needs_trial), default=Fault.NONE)
            for gateway, standing in self.records.get(port, NOTHING).standings.items()
        }

    def _movable(self) -> Iterator[str]:
        """Yield the ports whose connections a planned move copies."""
        ports = self.snapshot.ports
        for port, need in ports.requirements.items() if self.snapshot.cluster.replicates_connections else ():
            if self.next_hop in need.next_hops and not (port in ports.declared and ports.declared[port].need.pinned):
                yield port
