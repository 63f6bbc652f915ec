"""Locates and reads this host's logs: the daemons' log files and the systemd journal."""

from pathlib import Path

from ovenbird.model.layout import Layout

SYSTEMD = Path("/run/systemd/system")
UNITS = ("-u", "ovenbird.service", "-u", "ovenbird-*.service")
_MAX_APPENDED_BYTES = 256 * 1024


def log_files(layout: Layout) -> list[Path]:
    """Return the daemons' log files."""
    directories = (layout.ovn_log, layout.ovs_log, layout.bird_log.parent)
    return [path for directory in directories for path in sorted(directory.glob("*.log"))]


def read_tail(path: Path, most_bytes: int) -> str:
    """Return the last lines of a file."""
    with path.open("rb") as file:
        size = file.seek(0, 2)
        file.seek(max(0, size - most_bytes))
        found = file.read(most_bytes)
    return (found if size <= most_bytes else found.partition(b"\n")[2]).decode(errors="replace")


class LogFollower:
    """Reads what a daemon appends to its log, also after a rotation."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._read_to: int | None = None

    def appended(self) -> str:
        """Return the end of what was written since the previous call. The first call returns nothing."""
        try:
            start, self._read_to = self._read_to, self._path.stat().st_size
            if start is None or start == self._read_to:
                return ""
            with self._path.open("rb") as file:
                file.seek(max(start if start < self._read_to else 0, self._read_to - _MAX_APPENDED_BYTES))
                return file.read(_MAX_APPENDED_BYTES).decode(errors="replace")
        except OSError:
            self._read_to = 0
            return ""


def journalctl_command(most_lines: int) -> tuple[str, ...]:
    """Return the command that prints the journal of the last day."""
    return ("journalctl", "-q", "--no-pager", "-o", "short-iso", "--since=-24h", "-n", str(most_lines), *UNITS)
