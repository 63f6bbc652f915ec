"""QoS rows in NB: on the right switch, for the right port and addresses, in each gateway mode."""

from dataclasses import replace

import pytest
from pydantic import ValidationError
from tests.core.samples import CONTEXT, FIP2, R1, SAMPLE, VM2

from ovenbird.model.objects.kinds import Declared, RouterExternal, RouterGateways, Spec
from ovenbird.model.objects.qos import Qos
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import Placement

BOTH = Qos.model_validate({"in": {"rate_kbit_s": 8000}, "out": {"rate_kbit_s": 1000, "burst_kbit": 9}, "dscp": 46})


def rules(changed: Declared, *others: Declared, context: CompileContext = CONTEXT) -> dict[str, tuple[object, ...]]:
    inventory = Inventory((*SAMPLE, *others, changed))
    rows = [row for row in compile_object(changed.key, inventory, context) if row.table == "QoS"]
    return {row.columns["match"]: (row.columns["bandwidth"], row.columns["action"]) for row in rows}


def having(declared: Declared, **fields: object) -> Declared:
    spec: Spec = declared.spec.model_copy(update=fields)
    return replace(declared, spec=spec)


def test_port_has_limits_in_both_directions_and_marks_outbound_traffic() -> None:
    assert rules(having(VM2, qos=BOTH)) == {
        'inport == "vm2" && ip': ({"rate": 1000, "burst": 9}, {"dscp": 46}),
        'outport == "vm2" && ip': ({"rate": 8000, "burst": 2000}, {}),
    }


@pytest.mark.parametrize(("mode", "peer"), [("active-standby", "public_to_r1"), ("gateway-router", "public_to_r1_gw")])
def test_floating_ip_and_router_are_limited_on_the_external_switch(mode: str, peer: str) -> None:
    external = RouterExternal(network="public", qos=BOTH)
    router = having(R1, external=external, gateways=RouterGateways(mode=mode))
    context = replace(CONTEXT, placement=Placement(routers={"r1": (("gw1", 100),)}))
    assert set(rules(router, context=context)) == {f'inport == "{peer}" && ip', f'outport == "{peer}" && ip'}
    assert set(rules(having(FIP2, qos=BOTH), router, context=context)) == {
        f'inport == "{peer}" && ip4.src == 172.16.0.102',
        f'outport == "{peer}" && ip4.dst == 172.16.0.102',
    }


def test_empty_qos_is_rejected() -> None:
    with pytest.raises(ValidationError, match="qos is empty"):
        Qos.model_validate({})
