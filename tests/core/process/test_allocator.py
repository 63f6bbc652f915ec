"""jemalloc is optional: hosts without it start the same daemons."""

from pathlib import Path

from ovenbird.process.daemons import resources as allocator


def test_jemalloc_is_preloaded_if_installed(tmp_path: Path) -> None:
    (tmp_path / allocator.LIBRARY).touch()
    assert allocator.environment(tmp_path)["LD_PRELOAD"] == str(tmp_path / allocator.LIBRARY)


def test_nothing_is_preloaded_without_jemalloc(tmp_path: Path) -> None:
    assert allocator.environment(tmp_path) == {"GLIBC_TUNABLES": allocator.GLIBC}
