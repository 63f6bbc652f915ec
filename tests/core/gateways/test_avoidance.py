"""When a router avoids a gateway for its loss, and when such moves stop."""

from dataclasses import replace

import pytest

from ovenbird.model.reports.loss import Loss
from ovenbird.plan.gateways.health.avoidance import NOTHING, judge
from ovenbird.plan.gateways.health.evidence import Evidence, Finding
from ovenbird.plan.gateways.health.loss import LOSS, PathLoss, evidence
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.values import Fault, Gateways

HOLD_DOWN = HoldDown(first_s=10, longest_s=600)
NAMES, EXT, ALL_UP = ("g1", "g2", "g3"), frozenset({"ext"}), Gateways()
G2 = frozenset({"g2"})
CLEAN, CUT = PathLoss(), PathLoss(cut_percent=50, why="its tunnel is down")


def losing(percent, spread=1):
    return PathLoss(loss=Loss(percent, percent - spread, percent + spread), why=f"it loses {percent} %")


class Router:
    def __init__(self):
        self.record, self.now_s = NOTHING, 1000

    def run(self, seconds, gateways=ALL_UP, failing=None, *, is_new_controller=False, **losses):
        """Return the avoided gateways after each second. `failing` has the fault that a check shows on a gateway."""
        failing = failing or {}
        better = frozenset(NAMES).difference(failing).intersection(losses)
        check = Finding(name="check", fault=Fault.NONE, why="", physnets=EXT, better=better, is_certain=True)
        checks = Evidence(
            findings={name: (replace(check, fault=failing[name]),) if name in failing else () for name in NAMES},
            unknown=frozenset((name, LOSS) for name in NAMES if name not in losses),
            silent=frozenset(NAMES).difference(losses),
        )
        found = checks | evidence(losses, EXT, gateways, is_new_controller=is_new_controller)
        avoided = []
        for _ in range(seconds):
            self.now_s += 1
            self.record = judge(self.record, found, self.now_s, HOLD_DOWN)
            avoided.append(" ".join(sorted(self.record.avoided)))
        return avoided


def test_lossy_gateway_is_avoided_after_three_seconds_and_until_its_growing_hold_down_has_ended():
    router = Router()
    for hold_down_s in (10, 20, 40, 80):
        assert router.run(4, g1=losing(20), g2=CLEAN) == ["", "", "", "g1"]
        assert router.record.reasons["g1"].why == "it loses 20 %"
        assert router.run(hold_down_s + 1, g1=CLEAN, g2=CLEAN) == ["g1"] * hold_down_s + [""]
    router.run(900, g1=CLEAN, g2=CLEAN)
    assert router.record is NOTHING


@pytest.mark.parametrize("interruption", [{"g1": losing(20)}, {}], ids=["more loss", "no report"])
def test_hold_down_starts_again(interruption):
    router = Router()
    router.run(4, g1=losing(20), g2=CLEAN)
    router.run(9, g1=CLEAN, g2=CLEAN)
    router.run(1, g2=CLEAN, **interruption)
    assert router.run(11, g1=CLEAN, g2=CLEAN) == ["g1"] * 10 + [""]


def test_cut_counts_at_once_and_so_does_any_loss_for_a_new_controller():
    assert Router().run(1, g1=CUT, g2=PathLoss(is_measured=False)) == ["g1"]
    assert Router().run(1, is_new_controller=True, g1=losing(20), g2=CLEAN) == ["g1"]


@pytest.mark.parametrize(
    ("own", "other", "is_avoided"),
    [
        pytest.param(losing(20), losing(10), True, id="half the loss"),
        pytest.param(losing(20), losing(11), False, id="not clearly less"),
        pytest.param(losing(20, 5), losing(10, 5), False, id="the intervals touch"),
        pytest.param(losing(20), PathLoss(is_measured=False), False, id="not measured yet"),
        pytest.param(losing(20), PathLoss(loss=Loss(5, 0, 30)), False, id="its loss has just begun"),
        pytest.param(losing(20, 11), PathLoss(cut_percent=10, why="cut"), False, id="it has a cut"),
        pytest.param(PathLoss(loss=Loss(20, 0, 30)), CLEAN, False, id="a short burst"),
        pytest.param(CUT, CUT, False, id="both have a cut"),
        pytest.param(
            PathLoss(cut_percent=10, loss=Loss(30, 25, 35), why="both"), losing(20, 10), True, id="cut and loss add up"
        ),
    ],
)
def test_other_gateway_must_be_clearly_better(own, other, is_avoided):
    assert Router().run(5, g1=own, g2=other)[-1] == ("g1" if is_avoided else "")


@pytest.mark.parametrize(
    ("gateways", "percent", "avoided"),
    [(Gateways(dead=G2), 20, ""), (Gateways(drained=G2), 9, ""), (Gateways(drained=G2), 10, "g1")],
)
def test_dead_gateway_is_never_better_and_a_drained_one_only_than_heavy_loss(gateways, percent, avoided):
    assert Router().run(9, gateways, g1=losing(percent), g2=CLEAN)[-1] == avoided


def test_gateway_that_is_first_to_see_a_shared_loss_end_is_not_better_for_a_while():
    router = Router()
    router.run(20, g1=losing(20), g2=losing(20))
    assert router.run(19, g1=losing(20), g2=CLEAN) == [""] * 18 + ["g1"]


def test_gateway_in_hold_down_returns_at_once_when_the_other_one_gets_worse():
    router = Router()
    router.run(1, g1=CUT, g2=CLEAN)
    assert router.run(2, g1=CLEAN, g2=CLEAN) + router.run(1, g1=CLEAN, g2=CUT) == ["g1", "g1", "g2"]


def after_two_moves():
    router = Router()
    router.run(4, g1=losing(20), g2=CLEAN, g3=CLEAN)
    assert router.run(4, g1=CLEAN, g2=losing(15), g3=CLEAN)[-1] == "g1 g2"
    return router


def test_moves_stop_for_a_quarter_of_an_hour_if_the_loss_follows_the_router():
    avoided = after_two_moves().run(904, g1=CLEAN, g2=CLEAN, g3=losing(39))
    assert set(avoided[:899]) == {"g1 g2"}, "a failback would be one more move"
    assert avoided[-1] == "g3"


@pytest.mark.parametrize("loss", [CUT, losing(40)])
def test_much_worse_fault_still_moves_the_router(loss):
    assert "g3" in after_two_moves().run(4, g1=CLEAN, g2=CLEAN, g3=loss)[-1]


def test_loss_long_after_a_move_has_another_cause():
    router = after_two_moves()
    router.run(41, g1=CLEAN, g2=CLEAN, g3=CLEAN)
    assert router.run(4, g1=CLEAN, g2=CLEAN, g3=losing(20))[-1] == "g3"


@pytest.mark.parametrize(
    ("fault", "loss", "avoided"),
    [
        (Fault.DEAD_NEXT_HOP, CUT, "g1"),
        (Fault.DEAD_ROUTE, CUT, "g2"),
        (Fault.DEAD_ROUTE, losing(5), "g1"),
        (Fault.NONE, CUT, "g2"),
    ],
)
def test_checks_and_loss_have_one_scale_and_the_milder_gateway_stays_in_use(fault, loss, avoided):
    assert Router().run(9, failing={"g1": fault}, g1=CLEAN, g2=loss)[-1] == avoided
    assert Router().run(9, failing={"g1": fault}, g1=CLEAN, g2=loss, g3=CLEAN)[-1] == "g1 g2"


def test_gateway_in_hold_down_after_a_failed_check_is_better_than_a_lossy_one():
    router = Router()
    assert router.run(1, failing={"g1": Fault.CUT_OFF}, g1=CLEAN, g2=CLEAN) == ["g1"]
    assert router.run(4, g1=CLEAN, g2=losing(20)) == ["g1", "g1", "g1", "g2"]


def test_failed_check_still_moves_the_router_while_moves_for_loss_are_futile():
    router = after_two_moves()
    assert router.run(5, g1=CLEAN, g2=CLEAN, g3=losing(20))[-1] == "g1 g2"
    assert router.run(1, failing={"g3": Fault.DEAD_ROUTE}, g1=CLEAN, g2=CLEAN, g3=losing(20)) == ["g2 g3"]


def test_reason_is_the_worst_current_fault():
    router = Router()
    router.run(4, g1=losing(5), g2=CLEAN)
    router.run(1, failing={"g1": Fault.CUT_OFF}, g1=losing(5), g2=CLEAN)
    assert router.record.reasons["g1"].name == "check"
    router.run(1, g1=losing(5), g2=CLEAN)
    assert router.record.reasons["g1"].name == LOSS
