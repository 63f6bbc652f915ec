"""Writes state files so that readers never see partial content, and so that a finished write survives a power cut."""

import errno
import os
import shutil
import time
from itertools import count
from pathlib import Path

PRIVATE, PUBLIC, EXECUTABLE = 0o600, 0o644, 0o755


def write_atomically(file: Path, text: str, *, mode: int = PUBLIC, group: int = -1) -> None:
    """Replace a file, creating its directory if necessary. Mode and group apply before it has content."""
    make_directory(file.parent)
    temporary = file.with_name(f"{file.name}.new")
    temporary.unlink(missing_ok=True)
    with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "w") as opened:
        os.fchmod(opened.fileno(), mode)  # regardless of the umask
        os.fchown(opened.fileno(), -1, group)
        opened.write(text)
    move_into_place(temporary, file)


def copy_atomically(source: Path, file: Path) -> None:
    """Replace a file with a private copy of another. A failed copy leaves nothing behind. Call this in a thread."""
    temporary = file.with_name(f"{file.name}.new")
    try:
        temporary.touch(mode=PRIVATE)
        shutil.copyfile(source, temporary)
        move_into_place(temporary, file)
    finally:
        temporary.unlink(missing_ok=True)


def read_or_empty(file: Path) -> str:
    """Return the content of a state file, or "" if it has not been written."""
    try:
        return file.read_text(errors="replace")
    except FileNotFoundError:
        return ""


def move_into_place(finished: Path, file: Path) -> None:
    """Rename a file once its content is on the disk. For a large file, call this in a thread."""
    sync(finished)
    rename(finished, file)


def rename(old: Path, new: Path) -> None:
    """Rename a file or a directory, replacing any file at `new`, so that a power cut does not undo it."""
    old.replace(new)
    for directory in dict.fromkeys((new.parent, old.parent)):
        sync(directory)


def dated_path(stem: Path) -> Path:
    """Return a path with the time appended. If an archive of the same second exists, the next free second is used."""
    stamps = (time.strftime("%Y%m%d-%H%M%S", time.localtime(at_s)) for at_s in count(int(time.time())))
    return next(path for stamp in stamps if not os.path.lexists(path := stem.with_name(f"{stem.name}-{stamp}")))


def make_directory(directory: Path) -> None:
    """Create a directory and its parents, unless they exist."""
    if not directory.is_dir():
        make_directory(directory.parent)
        directory.mkdir(exist_ok=True)
        sync(directory.parent)


def sync(path: Path) -> None:
    """Flush a file's content, or a directory's entries, to the disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL or not path.is_dir():  # some network file systems cannot sync a directory
            raise
    finally:
        os.close(descriptor)
