"""The volumes of central nodes: sparse but large enough for big databases, and never mounted twice."""

import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from ovenbird.model.errors import Timeout
from ovenbird_lab.lab import boot

pytestmark = pytest.mark.lab

GIB = 1024**3
# The dead node's mount is gone, but its loop device still holds the file.
STALE_LOOP_DEVICE = 'mount --bind "$1" /mnt && losetup --find --show "/mnt/$2"'


def run(*words: str) -> str:
    return subprocess.run(words, capture_output=True, text=True, check=True, timeout=30).stdout.strip()


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """A node's disk with a volume, on its own file system."""
    run("mount", "-t", "tmpfs", "disk", str(tmp_path))
    node = tmp_path / "c1"
    if not boot.make_volume(node):
        run("umount", str(tmp_path))
        pytest.skip("loop devices do not work here")
    yield node
    run("umount", str(tmp_path))


def test_volume_is_large_sparse_and_readable_only_by_root(disk: Path) -> None:
    seen = (disk / boot.VOLUME).stat()
    assert seen.st_size >= 4 * GIB
    assert seen.st_blocks * 512 < GIB / 64
    assert stat.S_IMODE(seen.st_mode) == 0o600


def test_a_volume_that_is_still_in_use_is_not_mounted_again(disk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    device = run("unshare", "--mount", "sh", "-c", STALE_LOOP_DEVICE, "sh", str(disk), boot.VOLUME)
    monkeypatch.setattr(boot, "_BOOT_TIMEOUT_S", 0.5)
    try:
        with pytest.raises(Timeout, match="still in use"):
            boot.start_init("c1", disk, record=lambda _process: None)
    finally:
        run("losetup", "--detach", device)
