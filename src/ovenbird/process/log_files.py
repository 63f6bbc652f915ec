"""Locates and reads this host's logs: the daemons' log files and the systemd journal."""

from __future__ import annotations

from pathlib import Path

from ovenbird.model.layout import Layout

SYSTEMD = Path("/run/systemd/system")
UNITS = ("-u", "ovenbird.service", "-u", "ovenbird-*.service")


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


def journalctl_command(most_lines: int) -> tuple[str, ...]:
    """Return the command that prints the journal of the last day."""
    return ("journalctl", "-q", "--no-pager", "-o", "short-iso", "--since=-24h", "-n", str(most_lines), *UNITS)
