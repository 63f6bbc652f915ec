"""What `test_failback.py` shares with other tests."""

from ovenbird.plan.gateways.order.priorities import (
    FailbackState,
)
from ovenbird.plan.gateways.values import Gateways, RouterState

NAMES = ("g1", "g2", "g3")
R1 = RouterState(name="r1", order=NAMES, eligible=frozenset(NAMES), preferred="g1", active="g1", delay_s=60)
ALL_HEALTHY = Gateways(healthy_since_s=dict.fromkeys(NAMES, 0.0))
LONG_AGO = FailbackState(changed_s=0.0, settled=True)
