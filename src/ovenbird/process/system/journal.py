"""Writes log records to the systemd journal, as readable lines with their values as journal fields."""

import json
import logging
import re
import socket
import syslog
from collections.abc import Callable, Mapping
from typing import Any

SOCKET = "/run/systemd/journal/socket"
MAX_VALUE_CHARS = 16_000
"""An entry must fit into one datagram."""
_PRIORITIES = {
    logging.CRITICAL: syslog.LOG_CRIT,
    logging.ERROR: syslog.LOG_ERR,
    logging.WARNING: syslog.LOG_WARNING,
    logging.INFO: syslog.LOG_INFO,
}
_PLAIN = re.compile(r"[\w./:@,+-]+")

Event = tuple[str, Mapping[str, Any]]


def readable(event: str, fields: Mapping[str, Any]) -> str:
    """Return an event as one line. A value is quoted unless it is a single word."""
    texts = {key: _text(value) for key, value in fields.items()}
    quoted = {
        key: json.dumps(text, ensure_ascii=False)
        if isinstance(fields[key], str) and not _PLAIN.fullmatch(text)
        else text
        for key, text in texts.items()
    }
    return " ".join([event, *(f"{key}={text}" for key, text in quoted.items())])


def _text(value: object) -> str:
    return (value if isinstance(value, str) else json.dumps(value, default=str, ensure_ascii=False))[:MAX_VALUE_CHARS]


class JournalHandler(logging.StreamHandler):  # type: ignore[type-arg]
    """Uses the journal's native protocol. If that fails, the line goes to standard error, which leads there too."""

    def __init__(self, event_of: Callable[[logging.LogRecord], Event], path: str = SOCKET) -> None:
        super().__init__()
        self._event_of = event_of
        self._path = path
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)

    def format(self, record: logging.LogRecord) -> str:
        """Return the line for standard error, with the priority that the journal removes (sd-daemon(3))."""
        return f"<{_priority(record)}>{readable(*self._event_of(record))}"

    def emit(self, record: logging.LogRecord) -> None:
        """Send one entry."""
        try:
            self._socket.sendto(self._entry(record), self._path)
        except OSError, TypeError, ValueError:
            super().emit(record)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()
        super().close()

    def _entry(self, record: logging.LogRecord) -> bytes:
        event, fields = self._event_of(record)
        message = readable(event, {key: value for key, value in fields.items() if key != "traceback"})
        entry = {f"OVENBIRD_{re.sub(r'[^A-Z0-9]', '_', key.upper())}": _text(value) for key, value in fields.items()}
        entry |= {
            "MESSAGE": f"{message}\n{fields['traceback']}" if "traceback" in fields else message,
            "PRIORITY": str(_priority(record)),
            "SYSLOG_IDENTIFIER": "ovenbird",
            "OVENBIRD_EVENT": event,
        }
        # With its length in front, a value may contain newlines.
        values = {name: text.encode(errors="backslashreplace") for name, text in entry.items()}
        return b"".join(
            b"%b\n%b%b\n" % (name.encode(), len(value).to_bytes(8, "little"), value) for name, value in values.items()
        )


def _priority(record: logging.LogRecord) -> int:
    return _PRIORITIES.get(record.levelno, syslog.LOG_DEBUG)
