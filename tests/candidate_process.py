"""A controller candidate in its own process, so that a test can suspend and resume it.

    python -m tests.candidate_process NODE STUBBORN FENCED NB_REMOTES OVENBIRD_REMOTES

While it believes that it is the leader, it writes a row to NB every 20 ms through the controller's `commit`. It prints
when and why it loses leadership, and each heartbeat of another leader that it sees. A stubborn candidate never resigns,
and an unfenced one omits the epoch check. Together they show which mechanism prevents stale writes.
"""

import asyncio
import itertools
import sys

from tests.controller_bench import CLUSTER

from ovenbird.controller.election import leadership
from ovenbird.controller.election.leadership import LeadershipLost
from ovenbird.controller.events import LEADERSHIP_LOST
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.ovsdb import OvsdbError, Transaction
from ovenbird.plan.election.leadership import CandidateState, Decision, Idle, Resign, Timers, decide


def never_resign(sight: CandidateState, timers: Timers) -> Decision:
    decision = decide(sight, timers)
    return Idle(sight.now_s + 0.1) if isinstance(decision, Resign) else decision


def unfenced(epoch: int, comment: str) -> Transaction:
    txn = Transaction(comment)
    txn.comment(f"no fence for {epoch}")
    return txn


def say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


async def scribble(service: ControllerService) -> None:
    node = service.node
    for number in itertools.count():
        epoch = service.leadership.epoch
        if epoch is not None:

            def fill(txn: Transaction, number: int = number) -> None:
                txn.insert("Address_Set", {"name": f"scribble_{node}_{number}"})

            try:
                await service.leadership.commit("scribble", fill)
                say(f"wrote {number}")
            except LeadershipLost:
                say("fenced")
            except OvsdbError as error:
                say(f"failed {error}")
        await asyncio.sleep(0.02)


async def main(node: str, stubborn: str, fenced: str, nb: str, ovenbird: str) -> None:
    if stubborn == "stubborn":
        leadership.decide = never_resign
        leadership.Leadership._resign = lambda *_: None  # type: ignore[method-assign]
    if fenced != "fenced":
        leadership.begin_fenced = unfenced
    remotes = {Database.NB: nb.split(","), Database.OVENBIRD: ovenbird.split(","), Database.SB: ["tcp:127.0.0.1:9"]}
    async with ControllerService(CLUSTER, node, remotes=remotes) as service:

        def print_heartbeat() -> None:
            if (pulse := service.pulses.pulse) is not None and not service.leadership.is_leader:
                say(f"heard {pulse.beat}")

        def print_lost() -> None:
            if not service.leadership.is_leader:
                say(f"lost {service.events.named(LEADERSHIP_LOST)[-1].fields}")

        service.pulses.subscribe(print_heartbeat)
        service.leadership.on_change(print_lost)
        await scribble(service)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
