"""The schedule of a soak test, and its file, which can be edited and replayed. Pure."""

import json
import math
import random
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, fields
from typing import Any

from ovenbird.model.cluster import Role
from ovenbird.model.errors import Problem
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.input.yaml import load
from ovenbird.model.manifests.documents import bad_input
from ovenbird_lab.drill.soak.actions import ACTIONS, MACHINE, Action, Variant
from ovenbird_lab.drill.soak.paths import Impact
from ovenbird_lab.drill.soak.shapes import SHAPES, hosts_with

MAX_SECONDS = 600
_Where = tuple[str | int, ...]
_Complaints = Iterator[tuple[_Where, str, str]]
"""The place, message and hint of each problem."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """One fault or administrative task."""

    at_s: float = 0
    """Seconds after the start of its round."""
    do: str
    how: str = ""
    host: str
    for_s: float = 0
    """How long it stays in effect."""
    via: str = ""
    """The host on which its commands are given; by default, a central host that responds."""
    kill_after_s: float = 0
    """If not 0, its main command is killed after this time."""

    @property
    def action(self) -> Action:
        """What it does."""
        return ACTIONS[self.do]

    @property
    def variant(self) -> Variant:
        """How it does that."""
        return self.action.variants[self.how]

    def makes_member_forget(self, shape: str) -> bool:
        """Return whether a member of the Ovenbird database may then lack entries that it has acknowledged."""
        database, _, damage = self.how.partition("/")
        is_damaged = self.do == "db-damage" and database == "ovenbird" and damage != "delete"  # that server runs on
        return self.host in hosts_with(shape, Role.CENTRAL) and (is_damaged or self.do == "disk-reverted")

    @property
    def may_fail_over(self) -> bool:
        """Whether it is a reason to promote the other host of active-backup databases."""
        return bool(self.variant.impact & (Impact.MEMBER | Impact.TUNNELS)) and self.how != "northd"

    def __str__(self) -> str:
        return " ".join(filter(None, (self.do, self.how, self.host)))


Round = tuple[Step, ...]
"""The steps after which everything is healed, and the cluster must converge."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Schedule:
    """Everything that a run does."""

    shape: str
    rounds: tuple[Round, ...]


def render(schedule: Schedule) -> str:
    """Return the schedule as YAML, with one step per line."""
    lines = ["# Replay with `ovenbird drill soak --replay FILE`.", f"shape: {schedule.shape}", "rounds:"]
    for number, steps in enumerate(schedule.rounds, 1):
        lines.append(f"  - # round {number}")
        for step in steps:
            given = {key: value for key, value in asdict(step).items() if value or key == "at_s"}
            lines.append(f"    - {{{', '.join(f'{key}: {_scalar(value)}' for key, value in given.items())}}}")
    return "\n".join(lines) + "\n"


def parse(text: str, file: str) -> Schedule:
    """Return the schedule in a file. Raises `UserError` with all of its problems."""
    documents, problems = load(text, file)
    if len(documents) != 1 or not isinstance(documents[0].value, dict):
        message = "a schedule must be a single YAML mapping with `shape` and `rounds`"
        raise bad_input(file, [*problems, Problem(message=message, file=file, line=1)])
    document = documents[0]
    data = document.value
    for where, written in document.texts.items():
        if len(where) == 4 and where[0] == "rounds" and where[3] == "how":  # +3600 must not become 3600
            data["rounds"][where[1]][where[2]]["how"] = written
    for where, message, hint in _complaints(data):
        problems.append(Problem(message=message, file=file, line=document.line_of(where), hint=hint))
    if problems:
        raise bad_input(file, problems)
    return Schedule(shape=data["shape"], rounds=tuple(tuple(Step(**one) for one in steps) for steps in data["rounds"]))


def _scalar(value: str | float) -> str:
    return value if isinstance(value, str) and value[0].isalpha() else json.dumps(value)


def _complaints(data: Mapping[str, Any]) -> _Complaints:
    for key in data.keys() - {"shape", "rounds"}:
        yield (key,), f"unknown field `{key}`", did_you_mean(str(key), ("shape", "rounds"))
    shape, rounds = str(data.get("shape", "")), data.get("rounds")
    if shape not in SHAPES:
        yield ("shape",), f"unknown shape {shape!r}", did_you_mean(shape, SHAPES)
    if not isinstance(rounds, tuple) or not rounds:
        yield ("rounds",), "`rounds` must be a list of at least one round", ""
        return
    for number, steps in enumerate(rounds):
        if not isinstance(steps, tuple) or not steps or not all(isinstance(step, dict) for step in steps):
            yield ("rounds", number), "a round must be a list of at least one step", "or delete the round"
            continue
        for at, step in enumerate(steps):
            for where, message, hint in (*_field_complaints(step), *_action_complaints(step, shape)):
                yield ("rounds", number, at, *where), message, hint


def _field_complaints(step: Mapping[str, Any]) -> _Complaints:
    known = [each.name for each in fields(Step)]
    for key, value in step.items():
        if key not in known:
            yield (key,), f"unknown field `{key}`", did_you_mean(str(key), known)
        elif key.endswith("_s"):
            if type(value) not in (int, float) or math.isnan(value) or not 0 <= value <= MAX_SECONDS:
                yield (key,), f"`{key}` must be a number from 0 to {MAX_SECONDS}, not {value!r}", ""
        elif not isinstance(value, str):
            yield (key,), f"`{key}` must be a word, not {value!r}", ""


def _action_complaints(step: Mapping[str, Any], shape: str) -> _Complaints:
    do, how, host, via = (str(step.get(key, "")) for key in ("do", "how", "host", "via"))
    if do not in ACTIONS:
        yield ("do",), f"unknown action {do!r}", did_you_mean(do, ACTIONS)
    elif how not in (variants := ACTIONS[do].variants):
        yield ("how",), f"{do} has no variant {how!r}", "omit `how`" if "" in variants else did_you_mean(how, variants)
    elif shape in SHAPES:
        if shape not in variants[how].shapes:
            yield ("do",), f"{do} does not apply to the shape {shape}", f"shapes: {', '.join(variants[how].shapes)}"
        elif host not in (hosts := hosts_with(shape, *variants[how].roles)):
            yield ("host",), f"{do} does not apply to the host {host!r}", f"use one of: {', '.join(hosts)}"
        if via and via not in SHAPES[shape]:
            yield ("via",), f"the shape {shape} has no host {via!r}", did_you_mean(via, SHAPES[shape])


MAX_CONCURRENT = 3
ROUND_S = 45
"""No step begins or is planned to end later than this."""
DURATIONS_S = (2, 5, 10, 20, 40)
"""From shorter than any timeout of the product to longer than the bounds of the checks."""
KILLED_SHARE = 0.3


def rounds(shape: str, seed: int) -> Iterator[Round]:
    """Yield rounds without end."""
    chance = random.Random(f"{shape} {seed}")
    while True:
        steps: list[Step] = []
        for _ in range(chance.randint(2, MAX_CONCURRENT)):
            at_s = chance.randint(0, 5)
            while at_s + (for_s := chance.choice(DURATIONS_S)) <= ROUND_S:
                steps.append(_free_step(chance, shape, steps, at_s, for_s))
                at_s += for_s + chance.randint(1, 8)
        yield tuple(sorted(steps, key=lambda step: step.at_s))


def harmless_rounds(shape: str, seed: int) -> Iterator[Round]:
    """Yield rounds of overlapping steps that break nothing, without end."""
    chance = random.Random(f"{shape} {seed} harmless")
    while True:
        steps: list[Step] = []
        while len(steps) < MAX_CONCURRENT:
            step = _free_step(chance, shape, steps, chance.randint(0, 5), chance.choice(DURATIONS_S[2:]))
            steps += [step] if step.action.is_harmless else []
        yield tuple(sorted(steps, key=lambda step: step.at_s))


def claims(step: Step) -> set[str]:
    """Return what no other step of the round may use."""
    if step.do == "recover":  # it powers off the other central hosts
        return {*step.action.claims, *(host for hosts in SHAPES.values() for host in hosts)} - {MACHINE}
    return {step.host if claim == MACHINE else claim for claim in step.action.claims}


def _free_step(chance: random.Random, shape: str, others: list[Step], at_s: int, for_s: int) -> Step:
    taken = {claim for step in others for claim in claims(step)}
    while True:
        (name,) = chance.choices(list(ACTIONS), [action.weight for action in ACTIONS.values()])
        action = ACTIONS[name]
        if not (variants := [how for how, variant in action.variants.items() if shape in variant.shapes]):
            continue
        how = chance.choice(variants)
        host = chance.choice(hosts_with(shape, *action.variants[how].roles))
        via, kill_after_s = "", 0.0
        if action.is_command:
            via = chance.choice(("", *hosts_with(shape, Role.CENTRAL), chance.choice(list(SHAPES[shape]))))
            kill_after_s = round(chance.uniform(0.5, 4), 1) if chance.random() < KILLED_SHARE else 0
        step = Step(at_s=at_s, do=name, how=how, host=host, for_s=for_s, via=via, kill_after_s=kill_after_s)
        if taken.isdisjoint(claims(step)):
            return step
