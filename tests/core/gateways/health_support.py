"""What `test_health.py` shares with other tests."""

from ovenbird.model.cluster import GatewaySettings
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.plan.gateways.health.avoidance import NOTHING, judge
from ovenbird.plan.gateways.health.checks import Measurements, evidence
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.requirements import OVN_CONTROLLER, UPLINK, Requirements

OK, BAD, UNKNOWN = CheckResult(State.OK), CheckResult(State.BAD, "evidence"), CheckResult(State.UNKNOWN)
HOP = "next hop of public"
ROUTE = "route via 172.16.0.50 in public"
NEED = Requirements(physnets=frozenset({"ext"}), next_hops=frozenset({HOP}))
HOLD_DOWN = HoldDown.of(GatewaySettings())


def measured(name, *, fresh=True, physnet="ext", uplink=OK, hop=OK, controller=OK):
    return Measurements(
        name=name, is_fresh=fresh, physnets={physnet: {UPLINK: uplink, HOP: hop, OVN_CONTROLLER: controller}}
    )


class Timeline:
    """A series of evaluations, each starting from the previous result."""

    def __init__(self):
        self.record = NOTHING

    def at(self, now_s, *gateways, need=NEED):
        self.record = judge(self.record, evidence(gateways, need), now_s, HOLD_DOWN)
        return set(self.record.avoided)
