"""Writes files safely in a run folder, which may be writable by other users or come from an untrusted source."""

import os
import secrets
from pathlib import Path


def write(path: Path, text: str) -> None:
    """Write a file under a temporary name and rename it, so that an existing symlink is replaced and not followed."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(8)}")
    file = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, 0o644)
    try:
        with os.fdopen(file, "w") as opened:
            opened.write(text)
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
