"""The drills of the databases' members: disks, files and whole hosts that are lost. Data only, as all of the catalogue.

In each, workloads feel nothing, no acknowledged write is lost, and at the end every database has as many members as
there are central hosts, with no dead one on a list (`members-equal`).
"""

from __future__ import annotations

from functools import partial

from ovenbird_lab.drill.catalogue.control import CONTROL_PLANE, ELECTION_MS
from ovenbird_lab.drill.catalogue.defaults import PEER_LOST
from ovenbird_lab.drill.catalogue.script import Detector, Drill, Each, Heal, Hold, Inject, Needs, Ready, once
from ovenbird_lab.drill.judge.expect import Expect
from ovenbird_lab.drill.judge.invariants import ALWAYS, BACKED_UP

WRITABLE = Expect(write_outage_ms=ELECTION_MS, streams={"nb": ELECTION_MS}, invariants=CONTROL_PLANE)
"""A majority lives all the time."""
RESTORED = (*(name for name in ALWAYS if name not in ("no-lost-write", "one-controller")), BACKED_UP)
"""What is newer than a backup is lost with the hosts, and controllers are counted anew."""
REBUILT_MS = 10_000.0
"""Hosts turn to the new SB one after the other, and its tunnel keys are others; TCP's time-outs double meanwhile."""
_member = partial(
    Drill,
    expect=WRITABLE,
    needs=Needs(centrals=3, gateways=1, computes=2),
    detector=Detector.ELECTION,
    announced=PEER_LOST,
    return_timeout_s=90.0,
)

MEMBERS: tuple[Drill, ...] = (
    _member(
        name="member-disk-replaced",
        what="the NB leader's host loses its disk, and is back after 5 s with an empty one",
        steps=once("disk-replaced", "nb-leader", hold_s=5),
    ),
    _member(
        name="member-disk-replaced-twice",
        what="a central host gets an empty disk, and another one while it joins",
        steps=(
            Each(
                "one-central",
                (
                    Inject("disk-replaced", "it"),
                    Hold(2.0),
                    Heal(),
                    Hold(4.0),
                    Inject("disk-replaced", "it"),
                    Hold(2.0),
                    Heal(),
                ),
            ),
        ),
    ),
    _member(
        name="member-file-corrupt",
        what="a bit flips in the NB leader's file, which no server can read any more: the host joins anew by itself",
        steps=(
            Inject("db-damage", "nb-leader", {"daemon": "nb", "how": "bit-flip", "amount": 100}),
            Hold(10.0),
            Ready(90.0),
        ),
        announced=(*PEER_LOST, "daemon.start_failed", "database.file_damaged"),
    ),
    _member(
        name="host-new-address",
        what="the NB leader's host comes back with another address, and moves back 5 s after it has joined anew",
        steps=once("new-address", "nb-leader", hold_s=5),
        announced=(*PEER_LOST, r"part\.failed"),  # it refuses its old files until the others have let them go
    ),
    _member(
        name="grow-and-shrink",
        what="two more hosts keep the databases for 5 s: from three members to five, and back",
        steps=once("central-role", "two-others", hold_s=5),
    ),
    _member(
        name="member-added-during-partition",
        what="two more hosts join the databases while one of the three is cut off",
        steps=(
            Inject("partition", "one-central"),
            Hold(3.0),
            Inject("central-role", "two-others"),
            Heal("partition"),
            Ready(60.0),
            Heal(),
        ),
    ),
    _member(
        name="quorum-lost-for-good",
        what="most central hosts burn down; `ovenbird recover` on the last one, then new ones take their places",
        steps=(
            Inject("disk-replaced", "majority-centrals"),
            Hold(3.0),
            Inject("recover", "central-left"),
            Hold(3.0),
            Heal(),
        ),
        expect=Expect(invariants=CONTROL_PLANE),
    ),
    _member(
        name="wrong-file-deleted",
        what="somebody deletes Ovenbird's database on every central host; 5 s later these lose power",
        steps=(
            Inject("db-damage", "centrals", {"daemon": "ovenbird", "how": "delete"}),
            Hold(5.0),
            Inject("power-off", "centrals"),
            Hold(2.0),
            Heal(),
        ),
        expect=Expect(invariants=CONTROL_PLANE),
    ),
    _member(
        name="cold-boot-random",
        what="the central hosts lose power one by one amid writes, and are switched on 2 s apart, both in random order",
        steps=(
            Each("centrals", (Inject("power-off", "it"), Hold(0.5))),
            Each("centrals", (Hold(2.0), Heal(target="it"))),
        ),
        expect=Expect(invariants=CONTROL_PLANE),
    ),
    _member(
        name="all-lost-restore",
        what="all central hosts lose everything; new databases get what a backup holds",
        steps=(
            Inject("backup", "one-central"),
            Hold(1.0),
            Inject("disk-replaced", "centrals"),
            Hold(3.0),
            Heal(),
            Inject("restore", "one-central"),
        ),
        expect=Expect(invariants=RESTORED, return_outage_ms=REBUILT_MS),
        announced=(*PEER_LOST, r"part\.failed"),  # agents say that the new databases lack what is attached to them
    ),
)
