"""`ovenbird agent`, in which each task raises for as long as /run/failing has its name, or `*` and not `-NAME`."""

import asyncio
import sys
from pathlib import Path

from ovenbird.cli.main import main
from ovenbird.process import task_health, task_supervisor, tasks
from ovenbird.process.daemons import supervisor

attempt, TASKS, FAILING = task_health.SupervisedTask.attempt, Path("/run/tasks"), Path("/run/failing")


def raise_if_wanted(name):
    words = FAILING.read_text().split()
    if name in words or ("*" in words and f"-{name}" not in words):
        (TASKS / name).write_text("failed")
        raise ZeroDivisionError(name)


async def failing_attempt(self, run):
    async def watch():
        while True:
            await asyncio.sleep(0.3)
            raise_if_wanted(self.name)

    async def work():
        (TASKS / self.name).touch()
        raise_if_wanted(self.name)
        await tasks.first_of(run(), watch())
        (TASKS / self.name).unlink(missing_ok=True)

    await attempt(self, work)


TASKS.mkdir(exist_ok=True)
task_health.SupervisedTask.attempt = failing_attempt
task_supervisor.MAX_DELAY_S = 2.0
supervisor.STABLE_S = 0.0  # no backoff, however often the test kills a daemon
sys.argv[1:] = ["agent"]
main()
