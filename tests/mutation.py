"""Runs the pure tests against a sample of mutmut's mutants. `scripts/mutate` starts it.

mutmut generates the mutants, but `mutmut run` does not run them: it leaves out properties, and collects the tests again
for each mutant. Here they are collected once. A forked child then replaces one function in memory, and runs the tests
that reach the mutated statement, fastest first, until one fails or the mutant's budget of CPU time is spent.
"""

# ruff: noqa: T201

import argparse
import ast
import gc
import importlib
import inspect
import os
import pickle
import random
import re
import resource
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from difflib import ndiff
from itertools import accumulate, zip_longest
from pathlib import Path
from types import FunctionType

import libcst
import pytest
from mutmut.mutation.file_mutation import Mutation, create_mutations

PACKAGES = ("gateways", "gateway_host", "repairs", "chassis")
MEMORY_LIMIT_BYTES = 4 << 30
_DECORATOR = re.compile(r"^( *)@(?!dataclass)", re.MULTILINE)

Statement = tuple[str, int]
"""The module and the first line of a statement."""


@dataclass(frozen=True)
class Function:
    """A function or method of the product."""

    path: Path
    qualified_name: str
    definition: ast.FunctionDef

    @property
    def module_name(self) -> str:
        return ".".join(self.path.with_suffix("").parts[1:])

    def replace(self, definition: ast.stmt, **new_globals: object) -> None:
        """Change the function object itself, so that every module that has imported it calls the new code."""
        module = importlib.import_module(self.module_name)
        vars(module).update(new_globals)
        tree = ast.Module([definition])
        defined: dict[str, FunctionType] = {}
        exec(compile(ast.fix_missing_locations(tree), self.path, "exec"), vars(module), defined)
        member = module
        for name in self.qualified_name.split("."):
            member = vars(member)[name]
        function = inspect.unwrap(getattr(member, "fget", None) or getattr(member, "func", member))
        for attribute in ("__code__", "__defaults__", "__kwdefaults__"):
            setattr(function, attribute, getattr(defined[self.definition.name], attribute))


@dataclass(frozen=True)
class Mutant:
    """One small change to one function."""

    function: Function
    mutation: Mutation

    @property
    def statement(self) -> Statement:
        """The innermost statement that contains the change. For a default value, it is the function's first one."""
        line, definition = self.mutation.source_span.start_line, self.function.definition
        statements = [node for node in ast.walk(definition) if isinstance(node, ast.stmt) and node is not definition]
        containing = [node.lineno for node in statements if node.lineno <= line <= node.end_lineno]
        return self.function.module_name, max(containing, default=definition.body[0].lineno)

    def source(self) -> str:
        original = self.mutation.contained_by_top_level_function
        return libcst.Module([]).code_for_node(
            original.deep_replace(self.mutation.original_node, self.mutation.mutated_node)
        )

    def describe(self) -> str:
        original = libcst.Module([]).code_for_node(self.mutation.contained_by_top_level_function)
        changes = [line for line in ndiff(original.splitlines(), self.source().splitlines()) if line[0] in "+-"]
        place = f"{self.function.path}:{self.mutation.source_span.start_line}"
        return "\n".join([place, *(f"  {line[0]} {line[1:].strip()}" for line in changes)])


def mutants_of(path: Path) -> Iterator[Mutant]:
    """Yield all mutants in a file's functions. Decorators become comments, because mutmut skips what has one."""
    source = _DECORATOR.sub(r"\1#", path.read_text())
    functions = []
    for node in ast.parse(source).body:
        prefix, members = (f"{node.name}.", node.body) if isinstance(node, ast.ClassDef) else ("", [node])
        definitions = [member for member in members if isinstance(member, ast.FunctionDef)]
        functions += [Function(path, prefix + definition.name, definition) for definition in definitions]
    for mutation in create_mutations(str(path), source)[1]:
        for function in functions:
            if function.definition.lineno <= mutation.source_span.start_line <= function.definition.end_lineno:
                yield Mutant(function, mutation)


class _RecordStatements(ast.NodeTransformer):
    """Makes the given statements add themselves to `_reached`. A tracer would slow the simulation several times."""

    def __init__(self, module_name: str, statements: set[Statement]) -> None:
        self._module_name = module_name
        self._statements = statements

    def visit(self, node: ast.AST) -> ast.AST | list[ast.AST]:
        self.generic_visit(node)
        if isinstance(node, ast.stmt) and (statement := (self._module_name, node.lineno)) in self._statements:
            return [ast.parse(f"_reached.add({statement!r})").body[0], node]
        return node


@dataclass(frozen=True)
class Coverage:
    """What one test does without a mutant."""

    test_index: int
    cpu_s: float
    reached: frozenset[Statement]


class Runner:
    """The pytest plugin that runs the mutants instead of the usual test loop."""

    def __init__(self, mutants: Sequence[Mutant], budget_s: float) -> None:
        self._mutants = mutants
        self._budget_s = budget_s
        self.survivors: list[Mutant] = []

    def pytest_configure(self) -> None:
        """Make Hypothesis repeatable, and keep it from shrinking failures that nobody reads."""
        from hypothesis import Phase, settings

        phases = (Phase.explicit, Phase.generate)
        settings.register_profile("mutation", settings.default, derandomize=True, database=None, phases=phases)
        settings.load_profile("mutation")

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            pytest.exit("the tests cannot be collected", returncode=2)
        with tempfile.TemporaryFile() as file:
            if not _succeeds_in_child(lambda: self._record_coverage(session, file)):
                pytest.exit("the tests fail without a mutant", returncode=2)
            file.seek(0)
            coverage = sorted(pickle.load(file), key=lambda test: test.cpu_s)
        print(f"\n{len(coverage)} tests pass in {sum(test.cpu_s for test in coverage):.0f} s of CPU time. Survivors:")
        for mutant in self._mutants:
            self._run(session, mutant, coverage)
        return True

    def _run(self, session: pytest.Session, mutant: Mutant, coverage: Sequence[Coverage]) -> None:
        statement = mutant.statement
        reaching = [test for test in coverage if statement in test.reached]
        started_s = accumulate((test.cpu_s for test in reaching), initial=0)
        tests = [test for test, start_s in zip(reaching, started_s, strict=False) if start_s < self._budget_s]
        if tests and not _survives(session, mutant, tests):
            return
        self.survivors.append(mutant)
        print(mutant.describe())
        if not reaching:
            print("  No test reaches it.")
        elif len(tests) < len(reaching):
            print(f"  {len(reaching) - len(tests)} slow tests were not tried.")

    def _record_coverage(self, session: pytest.Session, file) -> bool:
        reached: set[Statement] = set()
        statements = {mutant.statement for mutant in self._mutants}
        for function in {mutant.function for mutant in self._mutants}:
            recording = _RecordStatements(function.module_name, statements).generic_visit(function.definition)
            function.replace(recording, _reached=reached)
        coverage = []
        for index, (item, next_item) in enumerate(zip_longest(session.items, session.items[1:])):
            reached.clear()
            started_s = time.process_time()
            if not _passes(item, next_item):
                print(f"\n{item.nodeid} has failed")
                return False
            coverage.append(Coverage(index, time.process_time() - started_s, frozenset(reached)))
        pickle.dump(coverage, file)
        file.flush()
        return True


def _survives(session: pytest.Session, mutant: Mutant, tests: Sequence[Coverage]) -> bool:
    """Return whether all tests pass. A mutant that loops forever is ended by SIGPROF, and counts as caught."""
    definition = ast.parse(mutant.source()).body[0]
    items = [session.items[test.test_index] for test in tests]

    def run_tests() -> bool:
        sys.stdout.flush()
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_LIMIT_BYTES, MEMORY_LIMIT_BYTES))
        mutant.function.replace(definition)
        for test, item, next_item in zip_longest(tests, items, items[1:]):
            signal.setitimer(signal.ITIMER_PROF, 2 + 10 * test.cpu_s)
            if not _passes(item, next_item):
                return False
        return True

    return _succeeds_in_child(run_tests)


def _passes(item: pytest.Item, next_item: pytest.Item | None) -> bool:
    item.config.hook.pytest_runtest_protocol(item=item, nextitem=next_item)
    return not item.session.testsfailed


def _succeeds_in_child(work: Callable[[], bool]) -> bool:
    """Run `work` in a forked process. An exception in it is a fault of this program, and must not count as a catch."""
    sys.stdout.flush()
    if (pid := os.fork()) == 0:
        status = 2
        try:
            status = 0 if work() else 1
        finally:
            if status == 2:
                traceback.print_exc()
            sys.stdout.flush()
            os._exit(status)
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    if status not in (0, 1, -signal.SIGPROF):
        pytest.exit(f"a child process has ended with status {status}", returncode=2)
    return status == 0


def related_tests() -> list[str]:
    """Return the files of pure tests that belong to the packages or import them."""
    imports = re.compile(rf"ovenbird\.plan\.({'|'.join(PACKAGES)})\b")
    files = sorted(Path("tests/core").rglob("test_*.py"))
    return [str(file) for file in files if file.parent.name in PACKAGES or imports.search(file.read_text())]


def main(arguments: list[str]) -> int:
    own_count = arguments.index("--") if "--" in arguments else len(arguments)
    parser = argparse.ArgumentParser(prog="scripts/mutate")
    parser.add_argument("sources", nargs="*", type=Path, help="files or folders below src (default: the four packages)")
    parser.add_argument("--sample", type=int, default=300, help="the number of mutants (default: 300)")
    parser.add_argument("--all", action="store_true", help="run every mutant")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="repeats a sample")
    parser.add_argument(
        "--budget", type=float, default=3, help="CPU seconds after which a mutant counts as a survivor (default: 3)"
    )
    options = parser.parse_args(arguments[:own_count])
    files = []
    for source in options.sources or [Path("src/ovenbird/plan", package) for package in PACKAGES]:
        if not (source.exists() and source.is_relative_to("src")):
            parser.error(f"{source} is not a file or folder below src")
        files += sorted(source.rglob("*.py")) if source.is_dir() else [source]
    population = [mutant for file in files for mutant in mutants_of(file)]
    size = len(population) if options.all else min(options.sample, len(population))
    if size < 1:
        parser.error("there are no mutants to run")
    chosen = sorted(random.Random(options.seed).sample(range(len(population)), size))
    print(f"{size} of {len(population)} mutants, seed {options.seed}", flush=True)
    runner = Runner([population[index] for index in chosen], options.budget)
    gc.freeze()  # otherwise each child's garbage collector would copy all syntax trees
    pytest_options = ["-qq", "--tb=no", "--assert=plain", "-p", "no:cacheprovider", "--capture=no"]
    status = pytest.main([*pytest_options, *(arguments[own_count + 1 :] or related_tests())], plugins=[runner])
    if status == pytest.ExitCode.OK:
        caught = size - len(runner.survivors)
        print(f"caught {caught} of {size} mutants: {100 * caught / size:.1f} % (seed {options.seed})")
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
