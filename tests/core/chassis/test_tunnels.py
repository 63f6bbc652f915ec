"""Tunnel probes: how many are sent, how soon a fault is reported, and which frames count as replies."""

from collections.abc import Callable, Collection
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.host.openflow.tunnel_probe import reply_in, request
from ovenbird.model.reports.sections import TunnelFault, TunnelsReport
from ovenbird.plan.chassis import tunnels
from ovenbird.plan.gateways.snapshot import answers_probes


class Prober:
    """Simulates one host's probe rounds. The underlay is a function from peer to path MTU."""

    def __init__(self, peers: int, mtu: int = 1500) -> None:
        self.tunnels = {f"h{number}": tunnels.Tunnel() for number in range(peers)}
        self.mtu = mtu
        self.round = 0

    def run(self, rounds: int, path: Callable[[str], int], unused: Collection[str] = ()) -> tuple[TunnelFault, ...]:
        for _ in range(rounds):
            self.round += 1
            due = tunnels.due(self.tunnels, self.round)
            sent = {peer: tunnels.sizes(self.tunnels[peer], self.mtu) for peer in due}
            assert len(due) == len(sent)
            assert len(due) <= tunnels.PEERS_PER_ROUND + tunnels.RETRIES_PER_ROUND
            for peer, sizes in sent.items():
                assert len(sizes) <= 7
                returned = [size for size in sizes if size <= path(peer)]
                self.tunnels[peer] = tunnels.probed(self.tunnels[peer], self.mtu, returned, self.round)
            if peer := tunnels.to_look_up(self.tunnels, self.round):
                self.tunnels[peer] = replace(self.tunnels[peer], is_used=peer not in unused, looked_up_round=self.round)
        return tunnels.faults(self.tunnels)


def working(_peer: str) -> int:
    return 9216


@pytest.mark.parametrize(("peers", "cycle"), [(3, 5), (100, 5), (300, 15), (1000, 50)])
def test_fault_is_reported_in_the_documented_time_and_cleared_immediately(peers: int, cycle: int) -> None:
    prober = Prober(peers)
    assert prober.run(cycle, working) == ()
    last = f"h{peers - 1}"
    assert prober.run(cycle + 9, lambda peer: 0 if peer == last else 1500) == (TunnelFault(peer=last),)
    assert prober.run(1, working) == ()


def test_outages_shorter_than_ten_rounds_are_not_a_fault() -> None:
    prober = Prober(3)
    for _ in range(5):
        assert prober.run(9, lambda _: 0) == ()
        prober.run(1, working)


@given(st.integers(1280, 9216), st.integers(576, 9215))
def test_the_path_mtu_is_known_when_the_fault_is_reported(mtu: int, path: int) -> None:
    path = min(path, mtu - 1)
    assert Prober(1, mtu).run(10, lambda _: path) == (TunnelFault(peer="h0", path_mtu=path - path % 10),)


def test_the_path_mtu_follows_changes_and_survives_one_lost_round() -> None:
    prober = Prober(1)
    for rounds, path, reported in ((10, 1404, 1400), (1, 0, 1400), (6, 1450, 1450), (7, 1300, 1300), (3, 0, 0)):
        assert prober.run(rounds, lambda _, path=path: path) == (TunnelFault(peer="h0", path_mtu=reported),)


def test_an_unused_tunnel_is_a_fault_only_while_it_is_used() -> None:
    prober = Prober(1)
    assert prober.run(100, lambda _: 0, unused={"h0"}) == ()
    assert prober.run(17, lambda _: 0) == (TunnelFault(peer="h0"),)
    assert prober.run(10, lambda _: 0, unused={"h0"}) == ()


@pytest.mark.parametrize("are_used", [False, True])
def test_many_peers_that_never_reply_do_not_hide_one_that_stops(are_used: bool) -> None:
    """They are unreachable by design, or have an older agent."""
    prober = Prober(100)
    unused = () if are_used else prober.tunnels.keys() - {"h99"}
    prober.run(12, lambda peer: 1500 if peer == "h99" else 0, unused)
    assert prober.run(14, lambda _: 0, unused)[0] == TunnelFault(peer="h99")
    assert len(prober.run(200, lambda _: 0, unused)) == (tunnels.MAX_FAULTS if are_used else 1)


def test_reply_is_matched_by_its_token_and_a_request_is_not_a_reply() -> None:
    head, frame = bytes(6) + (7).to_bytes(2) + bytes(2), request(b"12345678", 1500)
    reply = frame[:5] + b"\x02" + frame[6:]
    assert reply_in(head + reply, b"12345678") == (7, 1500)
    assert reply_in(head + reply, b"87654321") is None
    assert reply_in(head + frame, b"12345678") is None


@given(st.binary(max_size=80))
def test_arbitrary_bytes_are_not_a_reply(body: bytes) -> None:
    assert reply_in(body, b"\xa5" * 8) is None


def test_working_tunnel_is_probed_every_five_rounds_and_never_looked_up() -> None:
    prober, probed = Prober(1), []
    prober.run(11, lambda _: probed.append(prober.round) or 1500)
    assert probed == [1, 1, 6, 6, 11, 11], "with a small and a full-size probe"
    assert prober.tunnels["h0"].is_used is None


def test_silent_hosts_are_listed_once_every_tunnel_has_a_result() -> None:
    prober, hosts = Prober(3), ["h0", "no tunnel"]
    path_mtus = {"h0": 1500, "h1": 1400, "h2": 0}
    prober.run(2, path_mtus.get)
    assert tunnels.silent_hosts(prober.tunnels, hosts) is None
    prober.run(1, path_mtus.get)
    assert tunnels.silent_hosts(prober.tunnels, hosts) == ("h2", "no tunnel")
    prober.run(1, lambda _: 1400)
    prober.run(2, path_mtus.get)
    assert tunnels.silent_hosts(prober.tunnels, hosts) == ("no tunnel",), "its silences are not consecutive"


@pytest.mark.parametrize(
    ("silent_for_h2", "silent_for_h3", "answers"),
    [(("h1",), (), True), (("h1",), None, False), (None, None, None)],
)
def test_host_answers_if_any_other_host_gets_its_replies(silent_for_h2, silent_for_h3, answers) -> None:
    silent = {"h1": (), "h2": silent_for_h2, "h3": silent_for_h3}
    reports = {host: TunnelsReport(silent=hosts) for host, hosts in silent.items()}
    assert answers_probes("h1", {**reports, "older version": None}) is answers


def test_watched_tunnel_is_probed_in_every_round() -> None:
    prober = Prober(3)
    prober.run(1, working)
    assert tunnels.due(prober.tunnels, prober.round + 1, watched={"h1"}) == ["h1"]
