"""What the operator does after a round: undo their own changes, and run the commands that the status suggests.

Nothing else is repaired. A cluster that needs more than this has not converged.
"""

import re
import shlex
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ovenbird.model.cluster import Role
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.soak.checks import CONVERGENCE_S
from ovenbird_lab.drill.soak.shapes import PAIR, SPARE, hosts_with
from ovenbird_lab.drill.soak.site import Site
from ovenbird_lab.drill.soak.terminal import has_leaders
from ovenbird_lab.lab import faults, joining
from ovenbird_lab.lab.faults import snapshot
from ovenbird_lab.lab.node import restart_agent

_COMMAND = re.compile(r"`((?:ovenbird|systemctl) [^`]+)`(?: on ([a-z][\w-]*\d|spare)\b)?")
_WITHOUT = re.compile(r"--without ([\w-]+)")
_PLACE = re.compile(r"On ([\w-]+),")
_READ_ONLY = re.compile(r"ovenbird (check|describe|docs|events|get|status|db members|\w+ list)\b")


@dataclass(frozen=True, slots=True)
class Suggestion:
    """A command to run."""

    host: str
    """Where to run it; "" for any central host."""
    words: tuple[str, ...]


def suggestions(steps: Iterable[str], erased: Collection[str] = ()) -> Iterator[Suggestion]:
    """Yield the commands that apply when every host is on and connected.

    `join` stands for both itself and the `host add` that makes its token. A recovery that is suggested only if
    a host is permanently lost applies if the operator has `erased` that host.
    """
    for step in steps:
        place = _PLACE.match(step)
        always, _, only_if = step.partition("Only if")
        lost = _WITHOUT.findall(only_if)
        for command, host in _COMMAND.findall(step if lost and set(lost) <= set(erased) else always):
            if not (_READ_ONLY.match(command) or command.startswith("ovenbird host add")):
                yield Suggestion(host or (place[1] if place else ""), tuple(shlex.split(command)))


PATIENCE_S = 40.0
"""How long the operator watches the same advice before following it."""
POLL_S = 2.0
Statuses = Mapping[str, Mapping[str, Any] | None]
"""Central host -> its status, if it responds."""


class Repair:
    """The repair after one round."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._terminal = site.terminal
        self._suggested_s: dict[Suggestion, float] = {}

    def run(self) -> str:
        """Heal all faults and converge. Return what is still wrong at the deadline, or ""."""
        site, deadline_s, last = self._site, time.monotonic() + CONVERGENCE_S, ""
        for name in site.hosts:
            site.lab.power_on(name)
        faults.heal(site.lab)
        centrals = hosts_with(site.shape, Role.CENTRAL)
        while not site.stopping.is_set():
            statuses = {name: self._terminal.get(name, "/v1/status") for name in centrals}
            unfinished, unhealthy = self._undo_own_changes(statuses), self._follow_advice(statuses)
            if (wrong := unhealthy or unfinished) != last:
                site.timeline.note(f"repair: {(last := wrong) or 'HEALTHY'}")
            if not wrong or time.monotonic() > deadline_s:
                return wrong
            site.hold(POLL_S)
        return ""

    def _undo_own_changes(self, statuses: Statuses) -> str:
        """Take the next steps back to the cluster's shape. Return the first thing that is unfinished, or ""."""
        central = next((name for name, one in statuses.items() if has_leaders(one)), "") or self._terminal.central()
        status = statuses.get(central) or self._terminal.get(central, "/v1/status")
        declared = self._terminal.hosts(central)
        if status is None or declared is None:
            return "no API responds"
        left = (
            self._resume(central, status),
            self._edit_hosts(central, declared),
            self._join_hosts(central, declared),
            self._end_operations(central, status),
            self._undrain(central),
        )
        return next(filter(None, left), "") or self._remove_spare(declared) or self._start_workloads(central)

    def _resume(self, central: str, status: Mapping[str, Any]) -> str:
        if status["pause"] is None:
            return ""
        self._terminal.run(central, "resume")
        return "the cluster is paused"

    def _end_operations(self, central: str, status: Mapping[str, Any]) -> str:
        for one in status["operations"]:
            if one["kind"] == "upgrade" or (one["needs_operator"] and one["kind"] == "replace-host"):
                self._terminal.run(central, "operation", "abort", one["id"])
        return next((f"the {one['title']} is open: {one['waiting']}" for one in status["operations"]), "")

    def _undrain(self, central: str) -> str:
        gateways = (self._terminal.get(central, "/v1/gateways") or {}).get("gateways", ())
        drained = [one["name"] for one in gateways if one["drained"] and one["name"] != SPARE]
        for name in drained:
            self._terminal.run(central, "gateway", "undrain", name)
        return f"{drained[0]} is drained" if drained else ""

    def _edit_hosts(self, central: str, declared: Mapping[str, Mapping[str, Any]]) -> str:
        for name in self._site.hosts:
            host = self._site.host(name)
            roles = sorted(role.value for role in host.roles)
            if (spec := declared.get(name)) is None:
                continue
            if (spec["address"], sorted(spec["roles"]), spec.get("uplinks", {})) != (host.address, roles, host.uplinks):
                fields = {"address": host.address, "roles": roles, "uplinks": dict(host.uplinks)}
                self._terminal.edit_host(central, name, fields)
                return f"Host/{name} is still changed"
        return ""

    def _join_hosts(self, central: str, declared: Mapping[str, Any]) -> str:
        """Join the hosts that were erased or removed. A removed host must notice that without help."""
        left = ""
        for name in sorted(self._site.outsiders):
            if not joining.is_member(self._site.lab.node(name)):
                self._terminal.join(self._site.host(name), central)
                left = f"{name} has not joined"
            elif name not in declared:
                left = f"{name} was removed, but has not left"
        return left

    def _remove_spare(self, declared: Mapping[str, Any]) -> str:
        if SPARE in declared:
            self._terminal.run(self._terminal.central(besides=SPARE), "host", "remove", SPARE, "--force")
            return f"{SPARE} is still in the cluster"
        if self._site.lab.node(SPARE).is_up:
            snapshot.erase(self._site.lab, SPARE)
        return ""

    def _start_workloads(self, central: str) -> str:
        site = self._site
        if (listing := self._terminal.get(central, "/v1/attachments")) is None:
            return "the attachments cannot be read"
        states = {one["port"]: (one.get("status") or {}).get("state") for one in listing["attachments"]}
        for port, host in site.testbed.workloads.items():
            if port not in states:
                self._terminal.run(central, "port", "attach", port, "--node", host, "--static")
        if not site.guest.host:
            computes = hosts_with(site.shape, Role.COMPUTE)
            with suppress(OvenbirdError):
                site.guest.start(computes[len(computes) // 2])
            return "the guest is starting"
        return next(
            (f"{port} is not attached" for port in site.testbed.workloads if states.get(port) != "attached"), ""
        )

    def _follow_advice(self, statuses: Statuses) -> str:
        """Run the commands that have been suggested for a while. Return why a host is not HEALTHY, or ""."""
        matters = [(name, one) for name, status in statuses.items() if status for one in status["matters"]]
        erased = [name for name in self._site.outsiders if not joining.is_member(self._site.lab.node(name))]
        steps = (step for _, one in matters for step in one["steps"])
        suggested, now_s = suggestions(steps, erased), time.monotonic()
        current = {one: self._suggested_s.get(one, now_s) for one in suggested}
        # A host that does not respond at the moment has not withdrawn its advice.
        self._suggested_s = current if all(statuses.values()) else self._suggested_s | current
        for one, since_s in current.items():
            if now_s - since_s > PATIENCE_S:
                self._site.timeline.show(f"following the status: {one.host}$ {' '.join(one.words)}")
                self._follow(one)
                self._suggested_s[one] = time.monotonic()
        if matters:
            return "; ".join(dict.fromkeys(f"{one['title']} ({'; '.join(one['signs'][:2])})" for _, one in matters))
        unhealthy = [name for name, status in statuses.items() if status is None or status["verdict"] != "healthy"]
        return f"{unhealthy[0]} does not report HEALTHY" if unhealthy else ""

    def _follow(self, suggestion: Suggestion) -> None:
        host, (program, *words) = suggestion.host, suggestion.words
        if self._site.shape == PAIR and words[:2] in (["host", "reset"], ["db", "recover"]):
            for lost in {*(_WITHOUT.findall(" ".join(words)) or [host])} & {*self._site.hosts}:
                self._site.give_up_data(lost, time.time())
        if program == "ovenbird" and words[0] != "join":
            self._terminal.run(host, *words)
        elif host not in self._site.hosts:
            return
        elif program == "ovenbird":
            self._terminal.join(self._site.host(host), "", *words[2:])
        elif not joining.is_member(self._site.lab.node(host)):
            self._site.outsiders.add(host)  # `systemctl status` shows the event host.left, whose hint is to join
        elif words[0] == "restart":
            with suppress(OvenbirdError):
                restart_agent(self._site.lab.node(host))
