"""Only one controller is active at a time, whatever fails, and a deposed controller cannot write."""

import asyncio
import contextlib
import signal
from dataclasses import replace
from pathlib import Path

import pytest
from tests.controller_bench import Databases, databases, documents, network, port, scribbler, wait_for_line
from tests.waiting import eventually

from ovenbird.controller.election.heartbeat import PulseWatch
from ovenbird.controller.election.leadership import LOCK, RELEASE_TIMEOUT_S
from ovenbird.controller.events import LEADERSHIP_LOST, LEADERSHIP_TAKEN, LEADERSHIP_WON, Event, Events
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.fence import PULSE_TABLE, raise_epoch
from ovenbird.model.cluster import Database
from ovenbird.ovsdb import Client, Replica, Transaction, WaitFailed
from ovenbird.plan.election.heartbeat import HeartbeatTimers
from ovenbird.plan.election.leadership import CONTROL_UUID, Claim, Control, ResignReason, Timers

pytestmark = pytest.mark.daemons


def leaders(candidates: list[ControllerService]) -> list[ControllerService]:
    return [each for each in candidates if each.leadership.is_leader]


async def test_one_of_three_candidates_is_active_and_another_takes_over(dbs: Databases) -> None:
    async with contextlib.AsyncExitStack() as stack:
        candidates, stacks = [], {}
        for node in ("c1", "c2", "c3"):
            own = await stack.enter_async_context(contextlib.AsyncExitStack())
            candidates.append(await own.enter_async_context(dbs.candidate(node)))
            stacks[node] = own
        await eventually(lambda: leaders(candidates), within_s=30)
        # Any candidate accepts changes, the leader realises them, and all candidates see the result.
        for number, each in enumerate(candidates):
            await each.store.ready(10)
            await each.store.apply(documents(network(f"n{number}", f"10.{number}.0.0/24")))
        await eventually(lambda: {each.nb.last_control.revision for each in candidates} == {3}, within_s=10)
        (first,) = leaders(candidates)
        assert {each.leadership.holder for each in candidates} == {first.node}
        assert sum(each.events.counts[LEADERSHIP_WON] for each in candidates) == 1
        others = [each for each in candidates if each is not first]
        await stacks[first.node].aclose()
        (second,) = await eventually(lambda: leaders(others), within_s=30)
        assert second.leadership.epoch == 2
        await others[0].store.apply(documents(network("after", "10.9.0.0/24")))
        await eventually(lambda: second.nb.last_control.revision == 4, within_s=10)
        assert len(await dbs.column("Logical_Switch", "name")) == 4


async def test_candidate_becomes_active_when_nb_returns_unchanged(dbs: Databases) -> None:
    """It gets the lock before it sees NB, and neither NB nor the desired state changes afterwards."""
    async with dbs.candidate("c1") as one:
        await eventually(lambda: one.leadership.is_leader, within_s=30)
        for member in dbs[Database.NB].members:
            member.kill()
        (await asyncio.to_thread(dbs[Database.OVENBIRD].leader)).kill()
        await eventually(lambda: not one.store.synced, within_s=10)
        lock = one.store.client.lock(LOCK)
        await eventually(lambda: one.store.synced and lock.held and not one.leadership.is_leader, within_s=20)
        for member in dbs[Database.NB].members:
            member.start()
        await eventually(lambda: one.leadership.is_leader, within_s=20)


@pytest.mark.long
async def test_leader_with_a_stuck_reconciler_resigns_and_runs_again_after_recovery(
    dbs: Databases,
) -> None:
    timers = Timers(stuck_s=3.0, backoff_s=0.1)
    async with dbs.candidate("c1", timers=timers) as hung:
        await eventually(lambda: hung.leadership.is_leader, within_s=30)
        async with dbs.candidate("c2", timers=timers) as other:
            await other.store.ready(10)
            settle, over = hung.nb.settle, asyncio.Event()

            async def hangs(control: Control) -> None:
                await over.wait()
                await settle(control)

            hung.nb.settle = hangs  # type: ignore[method-assign]
            await other.store.apply(documents(network("n1", "10.1.0.0/24")))
            await eventually(lambda: other.nb.last_control.revision == 1, within_s=20)
            assert other.leadership.is_leader
            assert [event.fields["why"] for event in hung.events.named(LEADERSHIP_LOST)] == [ResignReason.STUCK.value]
        assert not hung.leadership.is_leader, "the other candidate has left, but this one is still stuck"
        over.set()
        await eventually(lambda: hung.leadership.is_leader, within_s=20)


@pytest.mark.long
async def test_leader_resigns_when_nb_hangs(dbs: Databases) -> None:
    async with dbs.candidate("c1") as service:
        await eventually(lambda: service.leadership.is_leader, within_s=30)
        members = dbs[Database.NB].members
        try:
            # The connections and the lock remain, but no write can be confirmed.
            for member in members:
                member.signal(signal.SIGSTOP)
            await eventually(lambda: not service.leadership.is_leader, within_s=9)
            await eventually(lambda: not service.leadership._lock.held, within_s=RELEASE_TIMEOUT_S)
        finally:
            for member in members:
                member.signal(signal.SIGCONT)
        assert "NB" in service.events.named(LEADERSHIP_LOST)[0].fields["why"]
        await eventually(lambda: service.leadership.is_leader, within_s=30)
        assert service.leadership.epoch == 2


async def test_losing_the_ovenbird_database_leader_causes_a_new_election(dbs: Databases) -> None:
    async with dbs.candidate("c1") as one, dbs.candidate("c2") as two:
        await eventually(lambda: leaders([one, two]), within_s=30)
        await one.store.ready(10)
        await one.store.apply(documents(network("blue", "10.0.0.0/24")))
        (await asyncio.to_thread(dbs[Database.OVENBIRD].leader)).kill()
        await eventually(lambda: not (one.leadership.epoch == 1 or two.leadership.epoch == 1), within_s=10)
        await eventually(lambda: leaders([one, two]), within_s=30)
        await two.store.apply(documents(port("vm1", "blue")))
        await eventually(lambda: two.nb.last_control.revision == 2, within_s=15)
        assert len(leaders([one, two])) == 1


async def test_deleted_control_row_fences_the_leader_and_is_recreated(dbs: Databases) -> None:
    async with dbs.candidate("c1") as service:
        await eventually(lambda: service.leadership.is_leader, within_s=30)
        await dbs.nbctl("destroy", "Address_Set", CONTROL_UUID)
        await eventually(lambda: service.events.counts[LEADERSHIP_LOST], within_s=10)
        await eventually(lambda: service.leadership.is_leader, within_s=30)
        assert service.leadership.epoch == 2
        assert service.nb.last_control.holder == "c1"


@pytest.mark.parametrize("fenced", ["fenced", "unfenced"])
async def test_suspended_leader_cannot_write_after_it_resumes(dbs: Databases, fenced: str) -> None:
    """The stubborn leader never resigns, so only the epoch check keeps it from writing to NB.

    Without that check the same leader does write, which shows that the test can detect the failure.
    """
    async with scribbler(dbs, "stubborn", fenced) as old:
        await wait_for_line(old, "wrote")
        old.send_signal(signal.SIGSTOP)
        async with (
            dbs.candidate("new") as new,
            Client("OVN_Northbound", dbs.remotes[Database.NB]) as client,
            Replica(client, {"Address_Set": ["name"]}) as replica,
        ):
            await eventually(lambda: new.leadership.is_leader, within_s=20)
            await replica.ready(timeout_s=10)

            def scribbles() -> int:
                return sum("scribble_old" in row["name"] for row in replica.table("Address_Set").values())

            before = scribbles()
            assert before > 0
            old.send_signal(signal.SIGCONT)
            if fenced == "fenced":
                for _ in range(5):
                    await wait_for_line(old, "fenced")
                await new.store.ready(10)
                await new.store.apply(documents(network("blue", "10.0.0.0/24")))
                await eventually(lambda: new.nb.last_control.revision == 1, within_s=10)
                assert scribbles() == before
                assert new.leadership.epoch == 2
            else:
                await eventually(lambda: scribbles() > before, within_s=20)


@pytest.mark.long
async def test_hung_leader_is_preempted_by_one_candidate_and_resigns_when_it_resumes(dbs: Databases) -> None:
    async with scribbler(dbs, "obedient", "fenced") as old:
        await wait_for_line(old, "wrote")
        async with dbs.candidate("one") as one, dbs.candidate("two") as two:
            await eventually(lambda: all(each.pulses.pulse is not None for each in (one, two)), within_s=20)
            old.send_signal(signal.SIGSTOP)
            (new,) = await eventually(lambda: leaders([one, two]), within_s=20)
            # The takeover must not come from the server's inactivity probe, which drops a client after 10 s.
            assert "from old: heartbeat" in new.events.named(LEADERSHIP_TAKEN)[0].fields["evidence"]
            epoch = new.leadership.epoch
            assert epoch is not None and epoch >= 2
            await new.store.ready(10)
            await new.store.apply(documents(network("blue", "10.0.0.0/24")))
            await eventually(lambda: new.nb.last_control.revision == 1, within_s=10)
            old.send_signal(signal.SIGCONT)
            assert "'epoch': 1" in await wait_for_line(old, "lost")
            # It sees the new leader's heartbeats and does not preempt it in turn.
            for _ in range(4):
                await wait_for_line(old, "heard")
            assert not takeovers_by("old", one, two)


@pytest.mark.long
async def test_suspended_candidate_does_not_preempt_a_healthy_leader(dbs: Databases) -> None:
    """When it resumes, the last heartbeat that it has seen looks stale by its clock."""
    async with dbs.candidate("new") as leader:
        await eventually(lambda: leader.leadership.is_leader, within_s=30)
        async with scribbler(dbs, "obedient", "fenced") as sleeper:
            await wait_for_line(sleeper, "heard")
            sleeper.send_signal(signal.SIGSTOP)
            beat = beats(leader)
            await eventually(lambda: beats(leader) >= beat + 5, within_s=15)
            sleeper.send_signal(signal.SIGCONT)
            for _ in range(4):
                await wait_for_line(sleeper, "heard")
            assert not takeovers_by("old", leader)


async def test_takeover_fails_if_the_heartbeat_has_advanced(dbs: Databases) -> None:
    """The database rejects a takeover that is based on a stale view. Neither the epoch nor the lock changes."""
    async with dbs.candidate("one") as service:
        await eventually(lambda: service.leadership.is_leader and beats(service) >= 1, within_s=30)
        seen, control = service.pulses.pulse, service.nb.control
        assert seen is not None and control is not None
        await eventually(lambda: beats(service) > seen.beat, within_s=10)
        claim = Claim(seen.epoch + 1, seen.epoch, control, preempted=seen)
        with pytest.raises(WaitFailed):
            await service.store.client.transact(raise_epoch(claim, "thief"), timeout_s=10)
        assert service.pulses.last is not None and service.pulses.last.holder == "one"
        # Without the heartbeat condition, the same transaction succeeds.
        now = replace(claim, preempted=None)
        await service.store.client.transact(raise_epoch(now, "thief", taken="from one"), timeout_s=10)
        await eventually(lambda: service.events.counts[LEADERSHIP_LOST], within_s=10)


@pytest.mark.long
async def test_no_takeover_while_the_database_has_no_leader(dbs: Databases) -> None:
    """No controller can send heartbeats during the outage. Afterwards the lock alone decides which one is active."""
    async with dbs.candidate("one") as one, dbs.candidate("two") as two:
        await eventually(lambda: leaders([one, two]) and one.pulses.pulse and two.pulses.pulse, within_s=30)
        members = dbs[Database.OVENBIRD].members
        try:
            for member in members:
                member.signal(signal.SIGSTOP)
            await asyncio.wait_for(silence(one, 5.0), 30)
        finally:
            for member in members:
                member.signal(signal.SIGCONT)
        await eventually(lambda: leaders([one, two]) and one.store.synced and two.store.synced, within_s=30)
        resumed_s = asyncio.get_running_loop().time()
        await eventually(lambda: one.pulses.pulse and one.pulses.pulse.since_s > resumed_s, within_s=15)
        assert not one.events.counts[LEADERSHIP_TAKEN] and not two.events.counts[LEADERSHIP_TAKEN]


@pytest.mark.long
async def test_heartbeat_age_resets_on_reconnect_and_only_early_takeovers_are_counted(
    tmp_path: Path,
) -> None:
    with databases(tmp_path, size=1, only=(Database.OVENBIRD,)) as found:
        (server,) = found[Database.OVENBIRD].members
        async with (
            Client("Ovenbird", found.remotes[Database.OVENBIRD]) as client,
            PulseWatch(client, Events("c1"), HeartbeatTimers()) as watch,
        ):
            await client.wait_connected(timeout_s=30)

            async def becomes(epoch: int, beat: int, taken: str = "") -> None:
                txn = Transaction("a heartbeat")
                txn.delete(PULSE_TABLE, where=[])
                txn.insert(PULSE_TABLE, {"epoch": epoch, "holder": "h", "beat": beat, "taken": taken})
                await client.transact(txn)
                await eventually(
                    lambda: watch.pulse and (watch.pulse.epoch, watch.pulse.beat) == (epoch, beat), within_s=10
                )

            for epoch, beat, taken, takeovers in (
                (1, 0, "", 0),
                (1, 3, "", 0),
                (2, 2, "from h", 0),
                (3, 0, "from h", 1),
                (4, 9, "", 1),
            ):
                await becomes(epoch, beat, taken)
                assert watch.takeovers() == takeovers
            before = watch.pulse
            assert before is not None
            server.kill()
            await eventually(lambda: watch.pulse is None, within_s=10)
            server.start()
            after = await eventually(lambda: watch.pulse, within_s=20)
            assert (after.epoch, after.beat) == (before.epoch, before.beat)
            assert after.since_s > before.since_s


def takeovers_by(successor: str, *services: ControllerService) -> list[Event]:
    """Return the events in which these candidates were preempted by the named one."""
    lost = [event for each in services for event in each.events.named(LEADERSHIP_LOST)]
    return [event for event in lost if event.fields.get("by") == successor and event.fields["taken"]]


def beats(service: ControllerService) -> int:
    return service.pulses.last.beat if service.pulses.last else 0


async def silence(service: ControllerService, for_s: float) -> None:
    """Wait until this candidate has seen no heartbeat for this long."""
    clock = asyncio.get_running_loop().time
    while (last := service.pulses.last) is None or clock() - last.since_s < for_s:
        await asyncio.sleep(0.1)
