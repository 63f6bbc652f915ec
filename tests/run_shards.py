"""Runs shards (tests/shards.py) for scripts/test and scripts/test-all, and prints one line for each.

Nothing is retried. Each shard's log, JUnit file and result are in reports/tests.
"""

import difflib
import fnmatch
import os
import random
import shlex
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from xml.etree import ElementTree

import click
from tests import shard_results
from tests.hosts.images import SUITES
from tests.kernel import uml_kernel
from tests.measuring import NOT_MEASURED
from tests.shard_results import OK, REPORTS, Result, source_state
from tests.shards import (
    BY_NAME,
    CI,
    CI_PACKAGES,
    HOST_PACKAGES,
    INDEPENDENT,
    MACHINE_PACKAGES,
    OTHERS,
    REFERENCE_OVN,
    Shard,
)

from ovenbird_lab.lab.state import StateFile
from ovenbird_lab.lab.state import names as lab_names

ROOT = Path(__file__).parents[1]
LIMIT_S = 25 * 60
SHOWN_LINES = 150
WORKERS = 3
FAILED, UNMEASURED, INTERRUPTED = 1, 6, 130
_POLL_S = 0.2


@dataclass(frozen=True)
class Job:
    """A command with a log. Only a shard has a JUnit file."""

    name: str
    command: Sequence[str]
    is_alone: bool = False
    is_extra: bool = False
    """Whether it mostly waits. One such job leaves its place among the parallel jobs to another one."""

    @property
    def log(self) -> Path:
        return REPORTS / f"{self.name}.log"

    @property
    def junit(self) -> Path:
        return REPORTS / f"{self.name}.xml"


CHECKS = Job("checks", ("sh", "-c", "scripts/check && scripts/docs"))
_TRY_ROOT = (
    f"scripts/setup {' '.join(MACHINE_PACKAGES)} && {shlex.quote(sys.executable)} -m tests.hosts.inside --version"
)
NO_ROOT = "no Debian 13 root file system"
DEBIAN_13 = Job(
    "debian13-root", ("sh", "-c", f"export OVENBIRD_TEST_OVN={REFERENCE_OVN}; {_TRY_ROOT} || echo {NO_ROOT}")
)
"""It never fails, because `runnable` skips what needs the root file system."""


def runnable(shards: Sequence[Shard]) -> list[Shard]:
    """Return the shards of CI that this machine can run, after `DEBIAN_13`, and print why it cannot run another."""
    *output, last_line = DEBIAN_13.log.read_text(errors="replace").splitlines() or [NO_ROOT]
    skipped = [shard for shard in shards if last_line == NO_ROOT and shard.ovn and not shard.is_repetition]
    for shard in skipped:
        reason = next((line for line in reversed(output) if line.strip()), "no output")
        click.echo(f"{shard.name}: SKIPPED, because Debian 13 cannot run here: {reason[:300]} ({DEBIAN_13.log})")
    return [shard for shard in shards if shard not in skipped]


def pytest_command(ovn: str, paths: Sequence[str], *, is_in_guest: bool = False) -> list[str]:
    """Return the command that runs pytest with a release of OVN; "" selects this host's."""
    python = [*(("env", f"OVENBIRD_TEST_OVN={ovn}") if ovn else ()), sys.executable, "-m"]
    if ovn and not any("tests/hosts" in each for each in paths):  # machines have their own system
        return [*python, "tests.hosts.inside", *(("--guest",) if is_in_guest else ())]
    return [*python, *(("tests.kernel.uml",) if is_in_guest else ()), "pytest"]


def job_of(shard: Shard, options: Sequence[str]) -> Job:
    """Return the command of a shard."""
    pytest = pytest_command(shard.ovn, shard.paths, is_in_guest=shard.is_in_guest)
    report = [
        f"--junitxml={REPORTS}/{shard.name}.xml",
        "-o",
        "junit_logging=system-out",
        "--durations=10",
        "--tb=short",
    ]
    selection = ["-v", "-p", "no:cacheprovider", "--shard", shard.selector, *shard.paths]
    selection += ["-o", "timeout_func_only=true"] if shard.is_in_guest else []  # creating a lab takes minutes there
    selection += ["-n", str(WORKERS)] if set(shard.paths) <= set(INDEPENDENT) else []
    return Job(shard.name, [*pytest, *report, *selection, *options], shard.is_quiet, shard.is_mostly_idle)


def outcomes(junit: Path) -> list[tuple[str, str, str]]:
    """Return the outcome, name and message of each test. A test that also fails in its teardown counts once."""
    found = {}
    for case in ElementTree.parse(junit).iter("testcase") if junit.exists() else ():
        if not (name := case.get("name")):  # the test that was interrupted
            continue
        detail = next((each for each in case if each.tag in ("failure", "error", "skipped")), None)
        message = "" if detail is None else detail.get("message", "").partition("\n")[0]
        if detail is None:
            outcome = "passed"
        elif detail.tag != "skipped":
            outcome = "failed"
        else:
            outcome = "not measured" if message.startswith(NOT_MEASURED) else "skipped"
        found[f"{case.get('classname')}::{name}"] = outcome, message.removeprefix(NOT_MEASURED)
    return [(outcome, name, message) for name, (outcome, message) in found.items()]


def commit() -> str:
    done = subprocess.run(["git", "describe", "--always", "--dirty"], capture_output=True, text=True, check=False)
    return done.stdout.strip() or "no commit"


def running_labs() -> list[str]:
    found = {name: StateFile(name).processes() or (None, {}) for name in lab_names()}
    return [name for name, (_keeper, inits) in found.items() if any(init.is_alive for init in inits.values())]


def minutes(seconds: float) -> str:
    return f"{round(seconds) // 60}:{round(seconds) % 60:02}"


class Run:
    """Jobs that run side by side, and their results."""

    def __init__(self, *, parallel: int, stops_early: bool = False) -> None:
        self.counts = Counter[str]()
        self.has_failed = False
        self._parallel = parallel
        self._stops_early = stops_early
        self._sources: dict[str, tuple[str, str]] = {}
        """Job -> the commit and the `source_state` at its start."""
        self._running: dict[subprocess.Popen[bytes], tuple[Job, float]] = {}

    def run(self, jobs: Sequence[Job]) -> None:
        """Run the jobs in order, but an extra one whenever none runs. Those that must be alone come last."""
        waiting = sorted(jobs, key=lambda job: job.is_alone)
        signal.signal(signal.SIGINT, signal.default_int_handler)  # in a shell's background, jobs would ignore it
        try:
            while (waiting or self._running) and not (self.has_failed and self._stops_early):
                if job := next(filter(self._can_start, waiting), None):
                    waiting.remove(job)
                    self._start(job)
                    continue
                time.sleep(_POLL_S)
                for process in [each for each in self._running if each.poll() is not None]:
                    self._report(process.returncode, *self._running.pop(process))
        finally:
            self._interrupt()

    def _can_start(self, job: Job) -> bool:
        if job.is_alone:
            return not self._running
        jobs = [job, *(other for other, _ in self._running.values())]
        return len(jobs) - any(each.is_extra for each in jobs) <= self._parallel

    def _start(self, job: Job) -> None:
        if job.is_alone and (labs := ", ".join(running_labs())):
            click.echo(f"{job.name}: other labs disturb it; remove them with `ovenbird lab down`: {labs}", err=True)
        REPORTS.mkdir(parents=True, exist_ok=True)
        self._sources[job.name] = commit(), source_state(job.name)
        job.junit.unlink(missing_ok=True)
        with job.log.open("wb") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self._running[subprocess.Popen(job.command, start_new_session=True, **streams)] = job, time.monotonic()

    def _interrupt(self) -> None:
        """Let pytest remove its labs and machines."""
        for process in self._running:
            os.killpg(process.pid, signal.SIGINT)
        for process, (job, _) in self._running.items():
            process.wait()
            click.echo(f"{job.name}: INTERRUPTED")

    def _report(self, status: int, job: Job, began_s: float) -> None:
        took_s, tests = time.monotonic() - began_s, outcomes(job.junit)
        counts = Counter(outcome for outcome, _, _ in tests)
        self.counts += counts
        self.has_failed |= status != 0
        verdict = "FAILED" if status else "NOT MEASURED" if counts["not measured"] else OK
        at, state = self._sources[job.name]
        state, ended = state if state == source_state(job.name) else "", time.strftime("%F %R")
        shard_results.save(job.name, Result(verdict=verdict, commit=at, ended=ended, took_s=took_s, state=state))
        counted = (
            [f"{counts[each]} {each}" for each in ("passed", "failed", "not measured", "skipped")] if tests else []
        )
        too_long = [f"over the limit of {minutes(LIMIT_S)}"] if took_s > LIMIT_S else []
        click.echo(f"{job.name}: {verdict} at {at}: {', '.join([*counted, minutes(took_s), *too_long])}")
        for outcome, name, message in tests:
            if outcome != "passed":
                click.echo(f"  {outcome}: {name}: {message[:300]}", err=True)
        if status:
            lines = job.log.read_text(errors="replace").splitlines()
            details = lines[-SHOWN_LINES:] if self._stops_early or not counts["failed"] else []
            click.echo("\n".join([*details, f"  log: {job.log}"]), err=True)


def install(packages: Sequence[str]) -> None:
    done = subprocess.run(["scripts/setup", *sorted(set(packages))], capture_output=True, text=True, check=False)
    if done.returncode:
        raise click.ClickException(f"scripts/setup failed:\n{done.stdout}{done.stderr}")


def prepare(ovn: str, *arguments: str) -> None:
    """Download and build what pytest needs with these arguments."""
    command = ["env", f"OVENBIRD_TEST_OVN={ovn}", sys.executable, "-m", "tests.preparation", *arguments]
    if subprocess.run(command, check=False).returncode:
        raise click.ClickException("the preparation failed, so no test has run; it continues when you try again")


def status_line(shard: str) -> str:
    if (result := shard_results.load(shard)) is None:
        return f"{shard:24} not run"
    outdated = "" if result.holds_for(source_state(shard)) else "  (other sources)"
    return f"{shard:24} {result.verdict:12} {result.commit:14} {result.ended}  {minutes(result.took_s):>5}{outdated}"


def order_options(seed: str) -> list[str]:
    """Return pytest's options for `OVENBIRD_ORDER`, which is a seed, "random" or empty."""
    if seed == "random":
        seed = str(random.randrange(1_000_000))
        click.echo(f"OVENBIRD_ORDER={seed}", err=True)
    return [f"--random-order-seed={seed}"] if seed else []


def select(patterns: Sequence[str]) -> list[Shard]:
    """Return the shards with these names or wildcards; by default, all that scripts/test does not run."""
    unknown = []
    for pattern in patterns:
        if not fnmatch.filter(BY_NAME, pattern):
            near = difflib.get_close_matches(pattern, BY_NAME, n=1)
            unknown.append(f"there is no shard {pattern!r}" + (f"; did you mean {near[0]}?" if near else ""))
    if unknown:
        raise click.UsageError("\n".join([*unknown, "`scripts/test-all --list` prints the names"]))
    names = dict.fromkeys(name for pattern in patterns for name in fnmatch.filter(BY_NAME, pattern))
    return [BY_NAME[name] for name in names] or list(OTHERS)


ovn_option = click.option("--ovn", type=click.Choice(list(SUITES)), help="Use this release of OVN.")


@click.command(context_settings={"ignore_unknown_options": True, "help_option_names": []})
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
@ovn_option
def test(arguments: tuple[str, ...], ovn: str | None) -> None:
    """Run the checks and the shards of CI until one fails, or run pytest with the arguments."""
    began_s, order = time.monotonic(), order_options(os.environ.get("OVENBIRD_ORDER", ""))
    install(CI_PACKAGES + HOST_PACKAGES * (bool(ovn) or any("tests/hosts" in each for each in arguments)))
    if arguments:
        prepare(ovn or "", *arguments)
        command = pytest_command(ovn or "", arguments)
        os.execvp(command[0], [*command, *order, *arguments])
    run = Run(parallel=2, stops_early=True)
    shards, options = [shard.on(ovn) for shard in CI], ["--maxfail=3", *order]
    # Building the root file system would disturb a lab, so only tests without daemons run beside it.
    pure = [shard for shard in shards if shard.paths == ("tests/core/",)]
    run.run([DEBIAN_13, CHECKS, *(job_of(shard, options) for shard in pure)])
    if not run.has_failed:
        run.run([job_of(shard, options) for shard in runnable(shards) if shard not in pure])
    unmeasured = f"; {run.counts['not measured']} NOT MEASURED" if run.counts["not measured"] else ""
    click.echo(
        f"scripts/test {'FAILED' if run.has_failed else 'took'} {minutes(time.monotonic() - began_s)}{unmeasured}"
    )
    click.echo(f"{run.counts['passed']} passed, {run.counts['failed']} failed, {run.counts['skipped']} skipped")
    sys.exit(FAILED if run.has_failed else 0)


@click.command(
    context_settings={"help_option_names": ["-h", "--help"]},
    epilog="Exit status: 0 if all tests passed, 1 if one failed, 6 if one was not measured.",
)
@click.argument("shards", metavar="[SHARD]...", nargs=-1)
@click.option("--list", "lists", is_flag=True, help="Print the names of the shards.")
@click.option("--status", is_flag=True, help="Print each shard's last result, commit and time.")
@click.option("--resume", is_flag=True, help="Skip the shards that have passed on the same sources and tests.")
@click.option("--prepare", "prepares", is_flag=True, help="Only download and build what the shards need.")
@click.option("--jobs", type=click.IntRange(1), default=2, show_default=True, help="Shards that run side by side.")
@ovn_option
def test_all(
    shards: tuple[str, ...], ovn: str | None, jobs: int, *, resume: bool, prepares: bool, **only: bool
) -> None:
    """Run the tests that scripts/test leaves out, or the given shards. A name may have wildcards: 'hosts-*'."""
    chosen, status = [shard.on(ovn) for shard in select(shards)], only["status"]
    for shard in [shard for shard in chosen if resume and shard_results.has_passed(shard.name)]:
        click.echo(f"{shard.name}: skipped, because it has passed on these sources", err=True)
        chosen.remove(shard)
    if only["lists"] or status:
        for shard in chosen:
            click.echo(status_line(shard.name) if status else shard.name)
        return
    install([package for shard in chosen for package in shard.packages])
    for shard in chosen:
        prepare(shard.ovn, "--shard", shard.selector, *shard.paths)
        if shard.is_in_guest:
            uml_kernel.kernel()
    if prepares:
        return
    run, order = Run(parallel=jobs), order_options(os.environ.get("OVENBIRD_ORDER", ""))
    run.run([replace(job_of(shard, order), is_extra=shard.is_mostly_idle and jobs > 1) for shard in chosen])
    sys.exit(FAILED if run.has_failed else UNMEASURED if run.counts["not measured"] else 0)


def _exit(_number: int, _frame: object) -> None:
    sys.exit(INTERRUPTED)


if __name__ == "__main__":
    os.chdir(ROOT)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # or each shard would compile the tests again
    # A shell starts background jobs with SIGINT ignored. With a handler, the tests' commands get the default again.
    for each in (signal.SIGINT, signal.SIGTERM):
        signal.signal(each, _exit)
    script, *words = sys.argv[1:]
    {"test": test, "test-all": test_all}[script](words, prog_name=f"scripts/{script}")
