"""Observes traffic, ARP replies and the status once a second, and passes the samples to the checks."""

import json
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace

from ovenbird_lab.drill.load import testbed
from ovenbird_lab.drill.load.load import Load, Place, Stream
from ovenbird_lab.drill.soak import guest
from ovenbird_lab.drill.soak.checks import Sample, Watch
from ovenbird_lab.drill.soak.paths import Damage, Path
from ovenbird_lab.drill.soak.site import Site
from ovenbird_lab.drill.watch.observers import arp_arguments, arp_command, node_of
from ovenbird_lab.lab.topology import OUTSIDE

EVERY_S = 1.0
PACKET_INTERVAL_MS = 250.0
CONTESTED_S = 3.0
"""Two hosts answer for an address while the responder keeps changing within this time."""
DEAD_S = 5.0
"""The timeline shows the streams that have had no reply for this long."""
LONGEST_ROUND_S = 7200.0


class Monitor:
    """The observers of one round."""

    def __init__(self, site: Site) -> None:
        self._site = site
        bed = site.testbed
        snat, outside = Place(bed.workloads[testbed.SNAT_PORT], testbed.SNAT_PORT), Place(OUTSIDE)
        # TCP resumes only at its next retransmission, which would blur the bounds.
        self._allowed = (
            *(stream for stream in testbed.streams(bed) if stream.kind != "tcp"),
            testbed.stream("guest-east-west", snat, outside, guest.ADDRESS),
            testbed.stream("guest-from-outside", outside, outside, site.guest_address),
        )
        self._denied = testbed.forbidden(bed)
        self._host_of = {bed.addresses[port]: host for port, host in bed.workloads.items()}
        self._host_of[bed.floating_address] = bed.workloads[testbed.FIP_PORT]
        self._host_of[bed.distributed_address] = bed.workloads[testbed.DISTRIBUTED_PORT]
        self._watch, self._damage = Watch(), Damage(shape=site.shape)
        self._responders: dict[str, tuple[float, frozenset[str]]] = {}
        """Address -> when its responder last changed, and the two hosts."""
        self._replies_s: dict[str, float] = {}
        self._dead: list[str] = []
        self._latest: Sample | None = None
        self._began_s = time.time()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Send traffic and check it until the block ends."""
        lab, stop = self._site.lab, threading.Event()
        streams = (*self._allowed, *self._denied)
        config = arp_arguments(lab, self._site.testbed, duration_s=LONGEST_ROUND_S) | {"interval_ms": 500}
        with ExitStack() as stack:
            load = stack.enter_context(Load(lab, streams, interval_ms=PACKET_INTERVAL_MS, is_first=False))
            arp = subprocess.Popen(arp_command(config), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            stack.enter_context(arp)
            observers = (
                lambda: self._read_arp(arp),
                lambda: self._sample_until(load, stop),
                lambda: self._check_status_until(stop),
            )
            for observer in observers:
                thread = threading.Thread(target=observer, name="soak monitor")
                thread.start()
                stack.callback(thread.join)
            stack.callback(arp.kill)
            stack.callback(stop.set)
            yield

    def silent_since(self, at_s: float) -> list[str]:
        """Return the allowed streams that have had no reply after a Unix time."""
        return [stream.name for stream in self._allowed if self._replies_s.get(stream.name, 0) < at_s]

    def _read_arp(self, probe: subprocess.Popen[bytes]) -> None:
        for line in map(json.loads, probe.stdout or ()):
            if line.get("previous"):
                hosts = frozenset(node_of(one["port"]) for one in (line, line["previous"]))
                before_s, _ = self._responders.get(line["address"], (0.0, hosts))
                self._responders[line["address"]] = (time.time(), hosts)
                if line["address"] == self._site.testbed.router_address and time.time() - before_s > CONTESTED_S:
                    self._site.timeline.note(f"{node_of(line['port'])} answers for the router")

    def _sample_until(self, load: Load, stop: threading.Event) -> None:
        while not stop.wait(EVERY_S):
            self._latest = sample = self._sample(load)
            for violation in self._watch.observe(sample):
                self._site.timeline.violate(violation)
            if sample.at_s - self._began_s > DEAD_S and (dead := self.silent_since(sample.at_s - DEAD_S)) != self._dead:
                self._dead = dead
                self._site.timeline.note(f"streams without replies: {', '.join(dead) or 'none'}")

    def _sample(self, load: Load) -> Sample:
        now_s = time.time()
        self._damage = self._damage.then((one.host, one.impact) for one in list(self._site.effects))
        self._replies_s = {name: at_ns / 1e9 for name, at_ns in load.last_replies_ns().items()}
        recent = {key: hosts for key, (at_s, hosts) in dict(self._responders).items() if now_s - at_s < CONTESTED_S}
        return Sample(
            at_s=now_s,
            damage=self._damage,
            paths={stream.name: path for stream in self._allowed if (path := self._path(stream)) is not None},
            replies_s=self._replies_s,
            denied=[stream.name for stream in self._denied],
            contested=recent,
        )

    def _check_status_until(self, stop: threading.Event) -> None:
        """Ask for the status while a stream is dead. A host that does not respond must not delay the samples."""
        terminal = self._site.terminal
        while not stop.wait(EVERY_S):
            if (sample := self._latest) is None or not self._watch.dead_streams(sample):
                continue
            statuses = {name: terminal.get(name, "/v1/status") or {} for name in terminal.serving()}
            healthy = [name for name, status in statuses.items() if status.get("verdict") == "healthy"]
            if healthy and not stop.wait(2 * EVERY_S):  # the stream may have recovered just before the response
                for violation in self._watch.check_status(replace(sample, healthy=healthy, replies_s=self._replies_s)):
                    self._site.timeline.violate(violation)

    def _path(self, stream: Stream) -> Path | None:
        """Return what a stream needs, or None while its guest is not running."""
        target = self._site.guest.host if stream.name.startswith("guest") else self._host_of.get(stream.target, OUTSIDE)
        ends, is_distributed = {stream.node, target}, stream.name.startswith("distributed")
        if not target:
            return None
        return Path(
            hosts=frozenset(ends - {OUTSIDE}), gateway=OUTSIDE in ends and not is_distributed, uplink=is_distributed
        )
