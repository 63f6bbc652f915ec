"""Drills for database members that lose a disk, a file or a whole host. Data only.

In each drill, workloads see no outage and no acknowledged write is lost. At the end, every database has one member per
central host and no dead member (`members-equal`).
"""

from functools import partial

from ovenbird_lab.drill.catalogue.control import CONTROL_PLANE, ELECTION_MS
from ovenbird_lab.drill.catalogue.script import (
    LOW_WRITE_RATE,
    PEER_LOST,
    Detector,
    Drill,
    Each,
    Heal,
    Hold,
    Inject,
    Needs,
    Ready,
    once,
)
from ovenbird_lab.drill.judge.expect import Expect
from ovenbird_lab.drill.judge.invariants import BACKED_UP

WRITABLE = Expect(write_outage_ms=ELECTION_MS, streams={"nb": ELECTION_MS}, invariants=CONTROL_PLANE)
"""A majority of the members stays up throughout."""
RESTORED = (*(name for name in CONTROL_PLANE if name not in ("no-lost-write", "one-controller")), BACKED_UP)
"""Writes made after the backup are lost with the hosts, and the controller epoch restarts."""
NO_KEYS = r"stream_ssl: (SSL_use_(certificate|PrivateKey)_file|failed to load client certificates)"
"""What the daemons of a surviving host log between `host reset` and `join`."""
OLD_ADDRESS = (r"host\.without_address", "bind: Cannot assign requested address", r"part\.failed")
"""What a host logs until its new address is declared, and until the others have removed its old members."""
_member = partial(
    Drill,
    expect=WRITABLE,
    needs=Needs(centrals=3, gateways=1, computes=2),
    detector=Detector.ELECTION,
    announced=PEER_LOST,
    return_timeout_s=90.0,
)
_five_members = partial(_member, writes_per_s=LOW_WRITE_RATE, spacing_ms=20.0)
"""Five central hosts saturate two cores at the usual rates, which are chosen before the two hosts are added."""

MEMBERS: tuple[Drill, ...] = (
    _member(
        name="member-disk-replaced",
        what="the NB leader's host loses its disk and boots with an empty one after 5 s",
        steps=once("disk-replaced", "nb-leader", hold_s=5),
    ),
    _member(
        name="member-disk-replaced-twice",
        what="a central host gets an empty disk, and gets another one while it is rejoining",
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
        what="a bit flip makes the NB leader's database file unreadable; the host must rejoin automatically",
        steps=(
            Inject("db-damage", "nb-leader", {"daemon": "nb", "how": "bit-flip", "amount": 100}),
            Hold(10.0),
            Ready(90.0),
        ),
        announced=(*PEER_LOST, "daemon.start_failed", "database.file_damaged"),
    ),
    _member(
        name="host-new-address",
        what="the NB leader's host boots with a new address, and returns to the old one 5 s after it has rejoined",
        steps=once("new-address", "nb-leader", hold_s=5),
        announced=(*PEER_LOST, *OLD_ADDRESS),
    ),
    _five_members(
        name="grow-and-shrink",
        what=("two more hosts become central for 5 s: the databases grow from three members to five and shrink again"),
        steps=once("central-role", "two-others", hold_s=5),
    ),
    _five_members(
        name="member-added-during-partition",
        what="two more hosts join the databases while one of the three members is partitioned",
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
        what=(
            "a majority of the central hosts is permanently lost; `ovenbird db recover` runs on the survivor, "
            "and new hosts replace the others"
        ),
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
        what="the Ovenbird database file is deleted on every central host; 5 s later these hosts lose power",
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
        what="the central hosts lose power one by one during writes and boot 2 s apart, both in random order",
        steps=(
            Each("centrals", (Inject("power-off", "it"), Hold(0.5))),
            Each("centrals", (Hold(2.0), Heal(target="it"))),
        ),
        expect=Expect(invariants=CONTROL_PLANE),
    ),
    _member(
        name="all-lost-restore",
        what="all central hosts lose their disks; a backup is restored into a new cluster, and the others move to it",
        steps=(
            Inject("backup", "one-central"),
            Hold(1.0),
            Inject("disk-replaced", "centrals"),
            Hold(3.0),
            Heal(),
            Inject("restore", "one-central"),
        ),
        expect=Expect(invariants=RESTORED),
        writes_per_s=LOW_WRITE_RATE,
        # With a cluster file, agents report attachments that the new databases lack.
        announced=(*PEER_LOST, NO_KEYS, r"part\.failed"),
    ),
)
