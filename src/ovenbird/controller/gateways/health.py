"""Explains why gateways are unhealthy, from the host reports and the last placement decision."""

import time
from collections.abc import Mapping

from ovenbird.controller.gateways.view import GatewayView, report_of
from ovenbird.controller.store.records import NodeRecord
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Cluster
from ovenbird.plan.gateways.health import checks
from ovenbird.plan.gateways.health.checks import Measurements, measurements
from ovenbird.plan.gateways.requirements import Requirements


class GatewayHealth:
    """Every central host knows the failed checks, but only the active controller knows the hold-downs and the loss."""

    def __init__(self, store: Store, view: GatewayView) -> None:
        self._store = store
        self._view = view

    def failed_check(self, port: str, gateway: str) -> tuple[str, int] | None:
        """Return the check that made a gateway unhealthy and for how many ms it has failed; None if it is healthy."""
        failure = self._view.state.assessment.failure(port, gateway)
        return failure and (failure[0], round(1000 * (time.monotonic() - failure[1])))

    def failed_checks(self, unhealthy: Mapping[str, Mapping[str, str]]) -> dict[str, dict[str, str]]:
        """Return the failed checks or the hold-down reason by gateway port and gateway, omitting healthy gateways.

        `unhealthy` is the active controller's report, by gateway and physical network.
        """
        measured = gateway_measurements(self._store.cluster, self._store.state.nodes, time.time())
        requirements = self._view.ports.requirements
        by_need: dict[Requirements, dict[str, str]] = {need: {} for need in requirements.values()}
        for need, reasons in by_need.items():
            for gateway in measured:
                if why := self._reason(gateway, need, unhealthy.get(gateway.name, {})):
                    reasons[gateway.name] = why

        by_port = {port: dict(by_need[need]) for port, need in requirements.items()}
        for port, record in self._view.state.assessment.records.items():
            by_port.get(port, {}).update((gateway, finding.why) for gateway, finding in record.reasons.items())
        return {port: reasons for port, reasons in by_port.items() if reasons}

    def _reason(self, gateway: Measurements, need: Requirements, reported: Mapping[str, str]) -> str:
        for physnet in sorted(need.physnets):
            if why := reported.get(physnet, ""):
                return why
        return "; ".join(checks.failed_checks(gateway, need))


def gateway_measurements(cluster: Cluster, nodes: Mapping[str, NodeRecord], now_s: float) -> tuple[Measurements, ...]:
    """Return the measurements of each gateway. `now_s` is Unix time."""
    return measurements(cluster, {name: report_of(node, now_s, None) for name, node in nodes.items()})
