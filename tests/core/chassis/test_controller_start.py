"""A restarted ovn-controller keeps the old flows until its own are complete, and no longer."""

import socket
from dataclasses import replace
from os import getpid

import pytest
from tests.core.chassis.switch_support import COMPUTE, GATEWAY
from tests.waiting import eventually_sync

from ovenbird.plan.chassis.controller_start import Progress, Stage, advance, wanted_wait_ms
from ovenbird.process.procfs import tcp_peers

LOADED = Progress(at_s=100, cpu_s=40, southbound_cells=50_000, desired_flows_kb=4000, is_waiting=True)
LATER = replace(LOADED, at_s=101)


def waits(host, *, has_flows=True):
    return [wanted_wait_ms(host, stage, has_flows=has_flows) for stage in Stage]


def is_complete(*observations):
    download = None
    for observation in observations:
        download = advance(download, observation)
    return download.is_complete


def test_compute_host_waits_for_the_download_and_then_installs_at_once():
    assert waits(COMPUTE) == [600_000, 0, 500]


def test_gateway_never_waits_unless_the_operator_has_asked_for_it():
    assert waits(GATEWAY) == [0, 0, 0]
    assert waits(replace(GATEWAY, wait_before_clear_ms=300)) == [300, 0, 300]


def test_declared_wait_applies_if_it_is_longer():
    assert waits(replace(COMPUTE, wait_before_clear_ms=900_000)) == [900_000, 0, 900_000]


def test_empty_bridge_gets_its_flows_without_a_wait():
    assert waits(replace(COMPUTE, wait_before_clear_ms=8000), has_flows=False) == [0, 0, 0]


def test_download_is_complete_when_nothing_has_come_after_an_answer_of_the_server():
    assert not is_complete(LOADED)
    assert is_complete(LOADED, LATER)
    assert is_complete(LOADED, replace(LATER, cpu_s=40.05))


@pytest.mark.parametrize(
    "change",
    [
        pytest.param({"southbound_cells": 50_001}, id="a small last round of rows"),
        pytest.param({"southbound_cells": 90_000, "cpu_s": 90}, id="a long computation for a large round"),
        pytest.param({"desired_flows_kb": 4001}, id="new flows"),
        pytest.param({"cpu_s": 40.5}, id="parsing a reply"),
        pytest.param({"is_waiting": False}, id="starved of CPU, with unread rows"),
    ],
)
def test_download_goes_on_while_there_is_a_sign_of_work(change):
    working = replace(LATER, **change)
    assert not is_complete(LOADED, working)
    assert is_complete(LOADED, working, replace(working, at_s=102, is_waiting=True))


def test_idle_controller_without_flows_has_not_begun():
    assert not is_complete(replace(LOADED, desired_flows_kb=0), replace(LATER, desired_flows_kb=0))


def test_steady_changes_do_not_keep_outdated_flows_for_ever():
    def busy(seconds, new_cells):
        return [
            replace(LOADED, at_s=100 + second, cpu_s=40 + second, southbound_cells=50_000 + second * new_cells)
            for second in range(seconds + 1)
        ]

    assert not is_complete(*busy(9, new_cells=10))
    assert is_complete(*busy(10, new_cells=10))
    assert not is_complete(*busy(30, new_cells=300))


def test_peers_of_a_process_have_their_unread_bytes():
    with socket.create_server(("127.0.0.2", 0)) as server, socket.create_connection(server.getsockname()) as client:
        name = f"127.0.0.2:{server.getsockname()[1]}"
        with server.accept()[0] as accepted:
            accepted.sendall(b"12345")
            eventually_sync(lambda: tcp_peers(getpid())[name] == 5, within_s=2)
            client.recv(5)
            assert tcp_peers(getpid())[name] == 0
            assert name not in tcp_peers(1)


def test_setting_of_an_earlier_agent_stays_until_the_state_of_ovn_controller_is_known():
    assert wanted_wait_ms(COMPUTE, None, has_flows=True) is None
    assert waits(COMPUTE, has_flows=None) == [600_000, 0, None]
