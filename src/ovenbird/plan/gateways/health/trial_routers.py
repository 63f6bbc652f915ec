"""Finds the routers that can make a trial, and the gateways that they could move to. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from ovenbird.plan.gateways.health.avoidance import NOTHING, Record
from ovenbird.plan.gateways.snapshot import Snapshot, eligible_gateways, gateway_hosts
from ovenbird.plan.gateways.values import DEFAULT_DELAY_S, Failback, Gateways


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

    def moves_from(self, gateway: str) -> list[tuple[str, str]]:
        """Return each port of a gateway with each standby that could take it now, the cheapest move first."""
        ports = self.snapshot.ports
        hosts = gateway_hosts(self.snapshot.cluster, self.snapshot.reports)
        choices = []
        for port in self._movable():
            if self.active(port) == gateway and port not in self.gateways.stalled:
                ready = eligible_gateways(ports, port, hosts).intersection(self.gateways.healthy_since_s)
                standbys = ready.difference(self._with_other_faults(port), (gateway,))
                size = len(ports.groups[port])
                choices += [(standby in self.gateways.drained, size, port, standby) for standby in standbys]
        return [choice[-2:] for choice in sorted(choices)]

    def returning_to(self, gateway: str) -> dict[str, float]:
        """Return the ports that would return to a gateway, each with its delay in seconds."""
        if gateway in self.gateways.drained:
            return {}
        ports, delays_s = self.snapshot.ports, {}
        hosts = gateway_hosts(self.snapshot.cluster, self.snapshot.reports)
        for port in self._movable():
            if (declared := ports.declared.get(port)) is None:
                request = self.snapshot.requests.get(port)
                preferred = request.gateway if request else ports.foreign[port].gateways.owner_order[0]
                delay_s = DEFAULT_DELAY_S
            else:
                preferred = "" if declared.failback is Failback.MANUAL else self.preferred.get(port, "")
                delay_s = declared.delay_s if declared.failback is Failback.DELAYED else 0.0
            is_on_last_resort = self.active(port) in self.gateways.drained
            if preferred != gateway and is_on_last_resort and gateway in eligible_gateways(ports, port, hosts):
                preferred, delay_s = gateway, 0.0  # all routers would leave their last resort at once
            if preferred == gateway and self.active(port) != gateway:
                is_possible = gateway in self.gateways.healthy_since_s and gateway not in self._with_other_faults(port)
                delays_s[port] = delay_s if is_possible and port not in self.gateways.stalled else float("inf")
        return delays_s

    def _with_other_faults(self, port: str) -> set[str]:
        """Return the gateways with a fault that needs no trial."""
        return {
            gateway
            for gateway, standing in self.records.get(port, NOTHING).standings.items()
            if any(finding.fault and not finding.needs_trial for finding in standing.faults)
        }

    def _movable(self) -> Iterator[str]:
        """Yield the ports whose connections a planned move copies."""
        ports = self.snapshot.ports
        for port, need in ports.requirements.items() if self.snapshot.cluster.replicates_connections else ():
            if self.next_hop in need.next_hops and not (port in ports.declared and ports.declared[port].need.pinned):
                yield port
