"""A group of an agent's tasks that fills in one section of the host report."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from ovenbird.model.reports.facts import HostFacts


@dataclass(frozen=True, slots=True)
class Section:
    """Tasks to run, by name, and a function that adds their results to the host report."""

    tasks: Mapping[str, Callable[[], Awaitable[None]]]
    add_facts: Callable[[HostFacts], HostFacts]
