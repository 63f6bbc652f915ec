"""Which gateway the reports blame for a loss, and how the status describes it."""

from dataclasses import replace

import pytest

from ovenbird.model.reports.facts import (
    AnnouncementsReport,
    BfdReport,
    ClaimReport,
    ClaimState,
    GatewayHealthReport,
    HostFacts,
)
from ovenbird.model.reports.loss import NO_LOSS, Loss, LossReport, UplinkLoss
from ovenbird.model.reports.sections import TunnelFault, TunnelsReport
from ovenbird.plan.gateways.health.cuts import Cuts, find_cuts
from ovenbird.plan.gateways.health.loss import Path, PathLoss, has_loss, loss_rates, path_loss
from ovenbird.plan.gateways.requirements import Requirements

MAC, HOP = "0a:00:00:00:00:01", "next hop of public"
PATH = Path(
    need=Requirements(physnets=frozenset({"ext"}), next_hops=frozenset({HOP})),
    gateways=frozenset({"g1", "g2"}),
    senders=frozenset({"n1", "n2"}),
    vlans=frozenset({"ext:7", "ext:8"}),
    macs=frozenset({MAC}),
)


def lossy(percent):
    return Loss(percent, percent - 2, percent + 2)


def sessions(**states):
    return tuple(BfdReport(chassis=peer, state="up" if is_up else "down") for peer, is_up in states.items())


def gateway(tunnels=NO_LOSS, hosts=None, **uplink):
    uplinks = {"ext": UplinkLoss(**{"path": NO_LOSS, "full_size": NO_LOSS, **uplink})}
    return HostFacts(fitness=GatewayHealthReport(loss=LossReport(tunnels=tunnels, hosts=hosts or {}, uplinks=uplinks)))


def claiming(facts, state, mac=MAC):
    return replace(facts, outside=AnnouncementsReport(claims={mac: ClaimReport(state=state)}))


def uplink_loses(percent, what):
    return PathLoss(loss=lossy(percent), why=f"its uplink to ext loses {percent} % of {what}")


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        (gateway(path=lossy(20)), uplink_loses(20, "packets")),
        (gateway(full_size=lossy(20)), uplink_loses(20, "full-size packets")),
        (gateway(full_size=lossy(20), path=lossy(10)), uplink_loses(20, "full-size packets")),
        (gateway(full_size=lossy(20), path=lossy(11)), uplink_loses(20, "packets")),
        (gateway(next_hops={HOP: lossy(20), "unused": lossy(50)}), uplink_loses(20, f"packets to the {HOP}")),
        (gateway(path=lossy(20), next_hops={HOP: Loss(30, 0, 60)}), uplink_loses(20, "packets")),
        (gateway(lossy(20)), PathLoss(loss=lossy(20), why="its tunnels to n1, n2 lose 20 % of full-size packets")),
        (
            gateway(hosts={"n2": lossy(20), "n3": lossy(50)}),
            PathLoss(loss=Loss(10, 9, 11), why="its tunnels to n2 lose 20 % of full-size packets"),
        ),
        (
            claiming(gateway(), ClaimState.SILENT),
            PathLoss(loss=Loss(100, 100, 100), is_total=True, why=f"its upstream network has not learned {MAC}"),
        ),
        (
            replace(gateway(), vlans={"ext:7": False, "ext:8": False}),
            PathLoss(cut_percent=50, why="its uplink does not receive VLAN ext:7"),
        ),
    ],
)
def test_loss_is_measured_and_described(facts, expected):
    other = replace(gateway(), vlans={"ext:7": True, "ext:8": False})
    assert path_loss("g1", PATH, {"g1": facts, "g2": other}, ()) == expected
    assert has_loss(facts)


def test_losses_of_all_parts_of_the_path_add_up():
    facts = replace(gateway(hosts={"n1": lossy(20)}, path=lossy(5)), vlans={"ext:7": False})
    cuts = {("g1", "n2"), ("g1", "n3"), ("g2", "n1")}
    loss = path_loss("g1", PATH, {"g1": facts, "g2": HostFacts(vlans={"ext:7": True})}, cuts)
    assert (loss.cut_percent, loss.percent) == (100, 115)
    assert loss.why.split("; ") == [
        "its tunnels to n2 are down",
        "its tunnels to n1 lose 20 % of full-size packets",
        "its uplink to ext loses 5 % of packets",
        "its uplink does not receive VLAN ext:7",
    ]


@pytest.mark.parametrize(
    ("facts", "other"),
    [
        pytest.param(gateway(path=lossy(20)), gateway(slowdown=2), id="another gateway suspects a policer"),
        pytest.param(claiming(gateway(slowdown=2), ClaimState.SILENT), gateway(), id="a policed confirmation"),
        pytest.param(claiming(gateway(), ClaimState.SILENT, "other"), gateway(), id="another router's MAC"),
        pytest.param(claiming(gateway(), ClaimState.UNKNOWN), gateway(), id="an inconclusive confirmation"),
        pytest.param(gateway(full_size=lossy(98)), gateway(full_size=lossy(50)), id="padded probes are ignored"),
        pytest.param(gateway(full_size=lossy(5)), gateway(), id="one lost full-size probe"),
    ],
)
def test_harmless_lookalike_is_no_loss(facts, other):
    assert path_loss("g1", PATH, {"g1": facts, "g2": other}, ()) == PathLoss()


def test_report_without_lasting_loss_needs_no_comparison():
    brief = replace(gateway(Loss(20, 0, 40)), vlans={"ext:7": True})
    assert not has_loss(claiming(brief, ClaimState.ANSWERED))
    assert has_loss(gateway(inbound={"g2": lossy(20)}))


def test_gateway_without_enough_samples_is_not_known_to_be_clean():
    for facts in (gateway(None), gateway(path=None), HostFacts()):
        assert path_loss("g1", PATH, {"g1": facts}, ()) == PathLoss(is_measured=False)


def test_workloads_on_the_gateway_itself_pass_no_tunnel():
    path = replace(PATH, senders=frozenset({"g1", "n1"}))
    assert path_loss("g1", path, {"g1": gateway(lossy(20))}, ()).percent == 10


def test_ports_that_move_together_have_one_path():
    need = Requirements(physnets=frozenset({"other"}), routes=frozenset({"route"}))
    other = Path(need=need, gateways=frozenset({"g2", "g3"}), senders={"n3"}, vlans={"ext:9"}, macs={"other"})
    assert PATH | other == Path(
        need=Requirements(physnets={"ext", "other"}, next_hops={HOP}, routes={"route"}),
        gateways={"g2"},
        senders={"n1", "n2", "n3"},
        vlans={"ext:7", "ext:8", "ext:9"},
        macs={MAC, "other"},
    )


FROM_G1, CLEAN_FROM_G1, CLEAN_FROM_G2 = {"g1": lossy(20)}, {"g1": NO_LOSS}, {"g2": NO_LOSS}


@pytest.mark.parametrize(
    ("g1", "g2", "g3", "blamed"),
    [
        pytest.param({}, {"inbound": FROM_G1}, {"inbound": CLEAN_FROM_G1}, ["g2"], id="a third gets the sender's"),
        pytest.param({}, {"inbound": FROM_G1 | {"g3": NO_LOSS}}, {}, ["g1"], id="the receiver gets a third's"),
        pytest.param({}, {"inbound": FROM_G1 | {"g3": NO_LOSS}}, {"inbound": CLEAN_FROM_G1}, [], id="both are true"),
        pytest.param({"path": lossy(6)}, {"inbound": FROM_G1}, {}, ["g1"], id="the sender loses probes too"),
        pytest.param({}, {"inbound": FROM_G1, "path": lossy(6)}, {}, ["g2"], id="the receiver loses probes too"),
        pytest.param({"inbound": CLEAN_FROM_G2}, {"inbound": FROM_G1}, {}, ["g2"], id="only inbound frames are lost"),
        pytest.param({"inbound": CLEAN_FROM_G2}, {"inbound": {"g1": lossy(14)}}, {}, ["g2"], id="just enough of them"),
        pytest.param({"inbound": CLEAN_FROM_G2}, {"inbound": {"g1": lossy(13)}}, {}, [], id="too few to tell"),
        pytest.param({"inbound": CLEAN_FROM_G2, "full_size": None}, {"inbound": FROM_G1}, {}, [], id="no own probes"),
        pytest.param({"inbound": CLEAN_FROM_G2, "slowdown": 2}, {"inbound": FROM_G1}, {}, [], id="too rare probes"),
        pytest.param({"inbound": {"g2": lossy(20)}}, {"inbound": FROM_G1}, {}, [], id="both directions"),
        pytest.param({}, {"inbound": {"gone": lossy(20)}}, {}, [], id="the sender has no report"),
    ],
)
def test_loss_between_two_gateways_is_blamed_on_one_only_with_further_evidence(g1, g2, g3, blamed):
    reports = {"g1": gateway(**g1), "g2": gateway(**g2), "g3": gateway(**g3)}
    losses = {name: path_loss(name, PATH, reports, ()) for name in reports}
    assert [name for name, loss in losses.items() if loss.percent > 10] == blamed
    assert all(losses[name].why.endswith("% of full-size packets") for name in blamed)


def test_metrics_have_the_mean_loss_of_the_tunnels_and_that_of_each_uplink():
    facts = gateway(hosts={"n3": lossy(20)}, next_hops={"any": lossy(7.77)})
    reports = {"g1": replace(facts, bfd=sessions(n1=True, n2=True)), "g2": gateway(path=None)}
    assert [loss_rates(name, reports) for name in ("g1", "g2", "g3")] == [{"": 6.7, "ext": 7.8}, {}, {}]


WHOLE = {
    "g1": HostFacts(bfd=sessions(g2=True, n1=True)),
    "g2": HostFacts(bfd=sessions(g1=True, n1=True)),
    "n1": HostFacts(bfd=sessions(g1=True, g2=True)),
}
AT_GATEWAY = WHOLE | {"g1": HostFacts(bfd=sessions(g2=True, n1=False))}
AT_BOTH_ENDS = AT_GATEWAY | {"n1": HostFacts(bfd=sessions(g1=False, g2=True))}
N1_OFF = AT_GATEWAY | {"g2": HostFacts(bfd=sessions(g1=True, n1=False))}


def probing(fault, *, answers=True, has_session=False):
    reports = WHOLE if has_session else WHOLE | {"g1": HostFacts(bfd=sessions(g2=True)), "n1": HostFacts()}
    return reports | {
        "g1": replace(reports["g1"], tunnels=TunnelsReport(faults=(fault,))),
        "n1": replace(reports["n1"], tunnels=TunnelsReport(answers=answers)),
    }


@pytest.mark.parametrize(
    ("before", "reports", "after_s"),
    [
        pytest.param(WHOLE, AT_BOTH_ENDS, 1, id="both ends see the session fail"),
        pytest.param(None, AT_BOTH_ENDS, 0, id="a new controller finds it down"),
        pytest.param(WHOLE, AT_GATEWAY, 5, id="the host has not reported it"),
        pytest.param(WHOLE, {name: AT_GATEWAY[name] for name in ("g1", "g2")}, 5, id="the host has no report"),
        pytest.param(N1_OFF, AT_BOTH_ENDS, 5, id="the host boots"),
        pytest.param(WHOLE, probing(TunnelFault(peer="n1")), 5, id="no session, and no probe passes"),
        pytest.param(
            WHOLE, probing(TunnelFault(peer="n1"), has_session=True), None, id="a full link, on which BFD is up"
        ),
        pytest.param(WHOLE, probing(TunnelFault(peer="n1", path_mtu=1400)), None, id="small packets pass"),
        pytest.param(WHOLE, probing(TunnelFault(peer="n1"), answers=False), None, id="the host answers no probes"),
        pytest.param(WHOLE, N1_OFF, None, id="no gateway reaches the host"),
        pytest.param(
            WHOLE, AT_GATEWAY | {"n1": HostFacts(bfd=sessions(g1=False, g2=False))}, None, id="it denies that"
        ),
        pytest.param(WHOLE, AT_BOTH_ENDS | {"g1": HostFacts(bfd=sessions(g2=False, n1=False))}, None, id="isolated"),
        pytest.param(WHOLE, AT_BOTH_ENDS | {"g1": replace(AT_GATEWAY["g1"], held=True)}, None, id="gateway starts"),
    ],
)
def test_tunnel_counts_as_cut_only_if_another_gateway_reaches_its_host(before, reports, after_s):
    names = ["g1", "g2", "never reported"]
    cuts = find_cuts(Cuts(), names, before, 99) if before else Cuts()
    confirmed = {}
    for seconds in range(8):
        cuts = find_cuts(cuts, names, reports, 100 + seconds)
        confirmed = dict.fromkeys(cuts.confirmed, seconds) | confirmed
    assert confirmed == ({("g1", "n1"): after_s} if after_s is not None else {})
