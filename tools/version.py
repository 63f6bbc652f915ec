"""The version of a build: a release number, or the last one and the time of the sources, as in 0.2.0.20270226010433.

It has only digits and dots, because agents that are already installed cannot compare anything else. Builds of the same
sources have the same version, so that hosts may build for themselves. hatchling loads this file (see pyproject.toml).

Sources are a release if they have the digest that `scripts/release --cut` has recorded. Unlike a git tag, that record
is in every clone and archive, and any later change invalidates it.
"""

import hashlib
import re
import subprocess
import sys
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

CHECKOUT = Path(__file__).resolve().parents[1]
TIME_FORMAT = "%Y%m%d%H%M%S"
_DIRECTORIES = ("src", "packaging", "docs", "examples", "tools", "ansible")
_FILES = (
    ".python-version",
    "pyproject.toml",
    "requirements.txt",
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "LICENSE",
)
_RECORD = "release.txt"
_MODULE = "src/ovenbird/__init__.py"
_ASSIGNMENT = re.compile(r'^__version__ = "(.+)"$', re.MULTILINE)


def build_version(root: Path = CHECKOUT) -> str:
    """Return the version of a build from this directory."""
    if release_time(root) is not None:
        return release_number(root)
    time_s, later_commits = _time_of_sources(root)
    version = f"{release_number(root)}.{datetime.fromtimestamp(time_s, UTC):{TIME_FORMAT}}"
    return f"{version}.{later_commits}" if later_commits else version


def build_time(root: Path = CHECKOUT) -> datetime:
    """Return the time that a build gives its files."""
    return release_time(root) or datetime.fromtimestamp(_time_of_sources(root)[0], UTC)


def release_number(root: Path) -> str:
    """Return the number of the last release."""
    (number,) = _ASSIGNMENT.findall((root / _MODULE).read_text())
    return str(number)


def release_time(root: Path) -> datetime | None:
    """Return when these sources were made a release, or None if they are not one."""
    words = (root / _RECORD).read_text().split() if (root / _RECORD).exists() else []
    if not words or words[-1] != _digest(root):
        return None
    return datetime.strptime(words[1], TIME_FORMAT).replace(tzinfo=UTC)


def record_release(root: Path, number: str, now: datetime) -> None:
    """Give the sources this number, and record them as that release."""
    module = root / _MODULE
    module.write_text(_ASSIGNMENT.sub(f'__version__ = "{number}"', module.read_text()))
    (root / _RECORD).write_text(f"{number} {now:{TIME_FORMAT}} {_digest(root)}\n")


def _digest(root: Path) -> str:
    files = sorted(str(path.relative_to(root)) for path in sources(root) if path.is_file())
    lines = (f"{hashlib.sha256((root / name).read_bytes()).hexdigest()} {name}\n" for name in files)
    return hashlib.sha256("".join(lines).encode()).hexdigest()


def _time_of_sources(root: Path) -> tuple[int, int]:
    return _time_of_checkout(root) or (_time_of_archive(root), 0)


def _time_of_checkout(root: Path) -> tuple[int, int] | None:
    """Return the time of the newest commit or edit, and the number of commits after the first one with that time.

    A rebase makes many commits in one second, and a committer's clock may be behind.
    """
    if not (root / ".git").exists():
        return None
    try:
        commits_s = [
            int(line) for line in _git(root, "rev-list", "--topo-order", "--no-commit-header", "--format=%ct", "HEAD")
        ]
        is_dirty = bool(_git(root, "status", "--porcelain", "--untracked-files=normal", "--", *_DIRECTORIES, *_FILES))
    except (OSError, subprocess.SubprocessError) as error:
        sys.stderr.write(f"warning: the version is taken from the files' times, because git failed: {error}\n")
        return None
    newest_s = max(commits_s)
    if is_dirty:  # ctime, and directories too: a file may have been deleted, or copied with its old mtime
        return max(newest_s + 1, *(int(path.stat().st_ctime) for path in sources(root))), 0
    return newest_s, max(index for index, time_s in enumerate(commits_s) if time_s == newest_s)


def _time_of_archive(root: Path) -> int:
    """Return the time of the newest file. `git archive` gives every file its commit's time."""
    return max(int(path.stat().st_mtime) for path in sources(root) if path.is_file())


def sources(root: Path) -> list[Path]:
    """Return the files and directories that a build depends on."""
    paths = [root / name for name in (*_DIRECTORIES, *_FILES)]
    paths += [path for name in _DIRECTORIES for path in (root / name).rglob("*")]
    return [path for path in paths if path.exists() and "__pycache__" not in path.parts]


def _git(root: Path, *words: str) -> list[str]:
    done = subprocess.run(["git", "-C", root, *words], stdout=subprocess.PIPE, text=True, check=True, timeout=120)
    return done.stdout.splitlines()


class VersionHook(BuildHookInterface):  # type: ignore[type-arg]
    """Writes the build's version into the wheel's `ovenbird.__version__`."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Replace the module, unless the installation is editable."""
        self._directory = tempfile.TemporaryDirectory()
        if version != "editable":
            module = Path(self._directory.name, "__init__.py")
            text = Path(self.root, _MODULE).read_text()
            module.write_text(_ASSIGNMENT.sub(f'__version__ = "{self.metadata.version}"', text))
            build_data["force_include"][str(module)] = "ovenbird/__init__.py"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Delete the replacement."""
        self._directory.cleanup()
