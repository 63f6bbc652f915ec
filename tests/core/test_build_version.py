"""Each build's version sorts after the previous one for dpkg, pip and the agents."""

import os
import subprocess
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path

import click
import pytest
from packaging.version import Version
from tests.waiting import eventually_sync
from tools.description import DescriptionHook
from tools.release import cut
from tools.version import build_version

from ovenbird.model.versions import is_older

TIME_S = 1_700_000_000


def git(root: Path, *words: str | Path, time_s: int = TIME_S) -> None:
    who = ("-c", "user.name=a", "-c", "user.email=a@example.org")
    environment = {"PATH": os.environ["PATH"], "GIT_COMMITTER_DATE": f"{time_s} +0900"}
    subprocess.run(["git", "-C", root, *who, *words], env=environment, check=True, capture_output=True, timeout=60)


def commit(root: Path, time_s: int) -> str:
    git(root, "add", ".")
    git(root, "commit", "--allow-empty", "--message=change", time_s=time_s)
    return build_version(root)


def assert_ascending(*versions: str) -> None:
    for older, newer in pairwise(versions):
        assert str(Version(newer)) == newer
        assert Version(older) < Version(newer)
        assert is_older(older, newer)
        subprocess.run(["dpkg", "--compare-versions", f"{older}+deb13", "lt", newer], check=True, timeout=60)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    made = tmp_path / "checkout"
    (made / "src/ovenbird").mkdir(parents=True)
    (made / "src/ovenbird/__init__.py").write_text('__version__ = "0.1.0"\n')
    (made / "src/ovenbird/other.py").touch()
    (made / "CHANGELOG.md").write_text("## [Unreleased]\n")
    git(made, "init")
    commit(made, TIME_S)
    return made


def test_description_for_a_package_index_has_only_absolute_links(root: Path):
    (root / "README.md").write_text(
        "See [the\nmanual](docs/index.md#top).\n\n![UI](ui.png)\n\n[OVN](https://ovn.org)\n"
    )
    metadata = {}
    DescriptionHook(str(root), {}).update(metadata)
    assert metadata["readme"]["text"] == "See the\nmanual.\n\n[OVN](https://ovn.org)\n"


def test_later_commits_sort_later_even_in_the_same_second_or_with_a_slow_clock(root: Path):
    first = build_version(root)
    assert first == "0.1.0.20231114221320"
    later = [commit(root, TIME_S + offset_s) for offset_s in (0, 0, -3600, 1)]
    assert_ascending("0.1.0", first, *later, "0.1.1")


def test_an_edit_and_a_deletion_sort_after_the_commit_and_a_rebuild_keeps_the_version(root: Path):
    clean = build_version(root)
    (root / "notes.txt").touch()
    assert build_version(root) == clean
    (root / "src/ovenbird/new.py").touch()
    edited = build_version(root)

    def is_next_second() -> bool:
        (root / "notes.txt").touch()
        return int((root / "notes.txt").stat().st_ctime) > int((root / "src/ovenbird/new.py").stat().st_ctime)

    eventually_sync(is_next_second, within_s=5)
    assert build_version(root) == edited
    (root / "src/ovenbird/other.py").unlink()
    assert_ascending(clean, edited, build_version(root))


def test_a_shallow_clone_and_an_archive_have_their_commits_version(root: Path, tmp_path: Path):
    version = commit(root, TIME_S + 60)
    git(tmp_path, "clone", "--depth=1", root.as_uri(), "shallow")
    assert build_version(tmp_path / "shallow") == version

    git(root, "archive", "--prefix=archive/", "--output", tmp_path / "archive.tar", "HEAD")
    commit(root, TIME_S + 120)
    subprocess.run(
        ["tar", "-xf", tmp_path / "archive.tar", "-C", root], check=True, timeout=60
    )  # in another repository
    assert build_version(root / "archive") == version
    (root / "archive/src/ovenbird/other.py").touch()
    assert_ascending(version, build_version(root / "archive"))


def test_release_has_a_plain_number_between_the_builds_before_and_after_it(root: Path, tmp_path: Path):
    before = build_version(root)
    cut(root, "0.2.0", datetime.fromtimestamp(TIME_S + 30, UTC))
    assert commit(root, TIME_S + 60) == "0.2.0"
    assert (root / "CHANGELOG.md").read_text() == "## [0.2.0] - 2023-11-14\n"

    git(root, "archive", "--prefix=archive/", "--output", tmp_path / "archive.tar", "HEAD")
    subprocess.run(["tar", "-xf", tmp_path / "archive.tar", "-C", tmp_path], check=True, timeout=60)
    assert build_version(tmp_path / "archive") == "0.2.0"

    (root / "src/ovenbird/other.py").write_text("# a fix\n")
    assert_ascending(before, "0.2.0", commit(root, TIME_S + 120), "0.2.1")


@pytest.mark.parametrize("number", ["0.1.0", "0.0.9", "0.2", "v0.2.0", "0.02.0"])
def test_release_that_would_not_rank_higher_is_refused_and_changes_nothing(root: Path, number: str):
    before = build_version(root)
    with pytest.raises(click.ClickException, match="cannot follow"):
        cut(root, number, datetime.now(UTC))
    assert build_version(root) == before
