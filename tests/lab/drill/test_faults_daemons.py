"""Faults of real daemons: how the Raft databases of three central nodes with agents react to each fault."""

import json
import signal
import time
from datetime import datetime

import pytest
from tests.lab.labs import CENTRALS_ONLY, or_skip
from tests.waiting import complete_lines, eventually_sync

from ovenbird.model.errors import Refused, UserError
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.process.daemons.supervisor import DAEMON_RETURNED
from ovenbird_lab.drill.run.fault import Fault, make_fault
from ovenbird_lab.lab.faults import active, clock
from ovenbird_lab.lab.faults.database_file import raft_status
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.topology(CENTRALS_ONLY)]


@pytest.fixture
def healthy(lab: Lab) -> Lab:
    """The lab with every NB member serving, and with NB and SB leaders."""
    eventually_sync(lambda: all(serves(lab, node) for node in lab.nodes), within_s=120)
    eventually_sync(lambda: leader(lab) and leader(lab, "sb"), within_s=60)
    return lab


def status(lab: Lab, node: str, daemon: str = "nb") -> RaftStatus | None:
    return raft_status(lab.node(node), daemon)


def serves(lab: Lab, node: str, daemon: str = "nb") -> bool:
    found = status(lab, node, daemon)
    return found is not None and found.is_serving


def leader(lab: Lab, daemon: str = "nb") -> str:
    found = {node: status(lab, node, daemon) for node in lab.nodes}
    return next((node for node, each in found.items() if each and each.is_leader and each.is_serving), "")


def follower(lab: Lab, daemon: str = "nb") -> str:
    return next(node for node in lab.nodes if node != leader(lab, daemon))


def writes(lab: Lab, node: str, text: str = "x", *, daemon: str = "nb") -> bool:
    """Retry a write through the member's local socket until it succeeds, since an election may be in progress."""
    return eventually_sync(lambda: write(lab, node, text, daemon=daemon), within_s=60)


def write(lab: Lab, node: str, text: str = "x", *, daemon: str = "nb") -> bool:
    """Return whether a write through the member's local socket succeeds within two seconds."""
    words = [f"ovn-{daemon}ctl", "--no-leader-only", "--timeout=2", "set", f"{daemon.upper()}_Global", "."]
    return lab.node(node).run([*words, f"external_ids:drill={text}"], timeout_s=10).ok


def inject(fault: Fault) -> Fault:
    fault.inject()
    fault.verify_injected()
    return fault


def test_daemon_is_restarted_after_a_graceful_exit(healthy: Lab) -> None:
    node = follower(healthy)
    before = healthy.node(node).daemon("nb")
    inject(make_fault(healthy, "exit", [node], daemon="nb"))
    assert not before.is_alive
    eventually_sync(lambda: serves(healthy, node), within_s=60)
    assert active(healthy) == [], "nothing to heal"


def test_a_killed_agent_is_started_by_heal(healthy: Lab) -> None:
    node = follower(healthy)
    fault = inject(make_fault(healthy, "kill", [node], daemon="agent"))
    assert "agent" not in healthy.node(node).pids()
    fault.heal()
    eventually_sync(lambda: "agent" in healthy.node(node).pids(), within_s=40)


def test_a_full_disk_stops_the_leader_from_writing(healthy: Lab) -> None:
    old = leader(healthy)
    fault = inject(or_skip(make_fault(healthy, "disk-full", [old])))
    other = next(node for node in healthy.nodes if node != old)
    # The file's last block may still have space for a record or two.
    eventually_sync(lambda: write(healthy, other, "y" * 5000) and not serves(healthy, old), within_s=80)
    eventually_sync(lambda: leader(healthy) not in ("", old), within_s=60)
    assert writes(healthy, other)
    fault.heal()
    eventually_sync(lambda: serves(healthy, old), within_s=80)


@pytest.mark.parametrize("how", ["truncate", "bit-flip", "old-copy"])
def test_a_member_recovers_from_a_damaged_log(healthy: Lab, how: str) -> None:
    node = follower(healthy)
    for number in range(12):
        assert writes(healthy, node, f"{how}-{number}")
    before = healthy.node(node).daemon("nb")
    fault = inject(make_fault(healthy, "db-damage", [node], daemon="nb", how=how))
    assert not before.is_alive
    eventually_sync(lambda: serves(healthy, node), within_s=80)
    recovered = healthy.node(node).daemon("nb")
    fault.heal()
    assert recovered.is_alive, "a recovered member keeps its newer file"
    assert writes(healthy, node)


def test_member_with_an_emptied_file_is_down_until_the_original_is_restored(healthy: Lab) -> None:
    node = follower(healthy)
    known = status(healthy, node)
    assert known is not None
    fault = inject(make_fault(healthy, "db-damage", [node], daemon="nb", how="empty"))
    file = healthy.node(node).path("/var/lib/ovn/ovnnb_db.db")
    assert file.stat().st_size == 0
    assert not serves(healthy, node)
    fault.heal()
    eventually_sync(lambda: serves(healthy, node), within_s=80)
    again = status(healthy, node)
    assert again is not None
    assert again.sid == known.sid
    assert not list(file.parent.glob("*.whole"))


def test_leader_that_stops_raft_rpcs_loses_leadership(healthy: Lab) -> None:
    old = leader(healthy)
    fault = inject(make_fault(healthy, "raft-failpoint", [old], daemon="nb", scenario="stop-raft-rpc"))
    # It still reports itself as leader for a while, because it receives no messages.
    eventually_sync(lambda: leader(healthy) not in ("", old), within_s=80)
    with pytest.raises(Refused, match="already has a failpoint"):
        make_fault(healthy, "raft-failpoint", [old], daemon="nb", scenario="stop-raft-rpc").inject()
    fault.heal()
    eventually_sync(lambda: serves(healthy, old), within_s=80)


def test_crash_failpoint_kills_the_server_at_its_step(healthy: Lab) -> None:
    node = follower(healthy, "sb")
    victim = healthy.node(node).daemon("sb")
    scenario = "crash-after-receiving-append-request-update"
    fault = inject(make_fault(healthy, "raft-failpoint", [node], daemon="sb", scenario=scenario))
    assert writes(healthy, next(other for other in healthy.nodes if other != node), daemon="sb")
    assert victim.wait_gone(timeout_s=40)
    fault.heal()
    eventually_sync(lambda: serves(healthy, node, "sb"), within_s=100)


def test_stopped_member_resumes_at_the_time_limit(healthy: Lab) -> None:
    node = follower(healthy)
    fault = inject(make_fault(healthy, "stop", [node], daemon="nb", limit_s=4))
    victim = healthy.node(node).daemon("nb")
    eventually_sync(lambda: victim.state not in ("", "T"), within_s=40)
    eventually_sync(lambda: not fault.is_active, within_s=20)


def test_crash_loop_kills_each_process_that_the_agent_restarts(healthy: Lab) -> None:
    node = healthy.node("c1")

    def deaths() -> int:
        """Ask the daemon's monitor. The agent logs only the first of several starts that fail in the same way."""
        return node.path("/var/log/ovn/ovn-northd.log").read_text().count("died, killed (Killed)")

    def is_running() -> bool:
        last = [json.loads(line) for line in complete_lines(node.logs()["agent"]) if '"ovn-northd"' in line][-1]
        return last["event"] == DAEMON_RETURNED and "ovn-northd" in node.pids()

    eventually_sync(lambda: "ovn-northd" in node.pids(), within_s=40)
    before = deaths()
    fault = inject(make_fault(healthy, "crash-loop", ["c1"], daemon="northd", times=3))
    eventually_sync(lambda: not fault.is_active, within_s=80)
    eventually_sync(lambda: is_running() and deaths() - before >= 3, within_s=40)
    assert deaths() - before == 3


def agent_clock_offset_s(lab: Lab, node: str) -> float | None:
    """Return how far the timestamp of the agent's last log line is from the time at which the line was written."""
    log = lab.node(node).logs()["agent"]
    try:
        logged = datetime.fromisoformat(json.loads(log.read_text().splitlines()[-1])["at"])
    except ValueError:  # the line is still being written
        return None
    return logged.timestamp() - log.stat().st_mtime


def test_clock_jump_is_refused_without_libfaketime(healthy: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clock, "library", lambda: None)
    agent = healthy.node("c3").daemon("agent")
    with pytest.raises(Refused, match="libfaketime"):
        make_fault(healthy, "clock-jump", ["c3"], offset_s=-7200).inject()
    assert agent.is_alive
    assert active(healthy) == []


@pytest.mark.skipif(clock.library() is None, reason="requires the Debian package libfaketime")
def test_clock_jump_shifts_the_agents_clock_until_healed(healthy: Lab) -> None:
    server = healthy.node("c3").daemon("nb")
    fault = make_fault(healthy, "clock-jump", ["c3"], offset_s=-7200)
    fault.inject()
    eventually_sync(lambda: agent_clock_offset_s(healthy, "c3") == pytest.approx(-7200, abs=60), within_s=40)
    fault.verify_injected()

    fault.heal()
    eventually_sync(lambda: agent_clock_offset_s(healthy, "c3") == pytest.approx(0, abs=60), within_s=40)
    assert "agent" in healthy.node("c3").pids()
    assert server.is_alive, "daemons outlive the agent, and this one never had the shifted clock"


@pytest.mark.skipif(clock.library() is None, reason="requires the Debian package libfaketime")
def test_clock_jump_reaches_a_daemon_that_starts_afterwards(healthy: Lab) -> None:
    def offset_s() -> float:
        last = healthy.node("c3").logs()["ovn-northd"].read_text().splitlines()[-1]
        return datetime.fromisoformat(last.partition("|")[0]).timestamp() - time.time()

    fault = make_fault(healthy, "clock-jump", ["c3"], offset_s=7200)
    fault.inject()
    healthy.node("c3").daemon("northd").signal(signal.SIGKILL)
    eventually_sync(lambda: offset_s() == pytest.approx(7200, abs=60), within_s=40)
    fault.heal()
    eventually_sync(lambda: offset_s() == pytest.approx(0, abs=60), within_s=40)


def test_invalid_faults_are_rejected(healthy: Lab) -> None:
    with pytest.raises(UserError, match="northd serves no Raft database"):
        make_fault(healthy, "db-damage", ["c1"], daemon="northd").inject()
    with pytest.raises(UserError, match="unknown failpoint sneeze"):
        make_fault(healthy, "raft-failpoint", ["c1"], daemon="nb", scenario="sneeze").inject()
    with pytest.raises(Refused, match="has only"):
        make_fault(healthy, "db-damage", ["c1"], daemon="nb", how="old-copy", amount=100_000).inject()
    assert healthy.node("c1").daemon("nb").signal(signal.SIGCONT)
