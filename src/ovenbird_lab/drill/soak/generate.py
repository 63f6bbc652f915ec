"""Generates the rounds of a soak test from a seed. Pure."""

from __future__ import annotations

import random
from collections.abc import Iterator

from ovenbird.model.cluster import Role
from ovenbird_lab.drill.soak.actions import ACTIONS, MACHINE
from ovenbird_lab.drill.soak.schedule import Round, Step
from ovenbird_lab.drill.soak.shapes import SHAPES, hosts_with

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
