"""The exception hierarchy: every failure that a user can see, grouped by what the user should do.

    OvenbirdError                 code, subject, evidence, hint, exit_status
    +-- UserError          exit 2  invalid input (holds all problems of a file)
    +-- Refused            exit 3  blocked by a safety rule, which the code names
    +-- Degraded           exit 4  completed or running, but not healthy
    +-- Down               exit 5  the checked component does not work
    +-- Unavailable        exit 69 the query failed: no server, no leader, or database unreachable
    +-- Bug                exit 70 an internal invariant is violated
    +-- Timeout            exit 75 not completed in time; a retry may succeed

An error says what happened, to which object, with what evidence, and what to do next. This module must not import other
Ovenbird modules, because every layer uses it.
"""

import errno
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any, ClassVar


@dataclass(frozen=True, slots=True, kw_only=True)
class Problem:
    """One problem at one location in the input."""

    message: str
    """What is wrong, without the location."""
    file: str = ""
    line: int = 0
    """1-based; 0 if the location is unknown."""
    kind: str = ""
    name: str = ""
    hint: str = ""
    """What to do next."""

    def render(self) -> str:
        """Return `file:line: Kind/name: message (hint)`, omitting unknown parts."""
        place = f"{self.file or '<input>'}:{self.line}: " if self.line else ""
        subject = f"{self.kind}/{self.name}: " if self.kind else ""
        hint = f" ({self.hint})" if self.hint else ""
        return f"{place}{subject}{self.message}{hint}"


class OvenbirdError(Exception):
    """Base class of every error that Ovenbird raises deliberately."""

    exit_status: ClassVar[int] = 1
    default_code: ClassVar[str] = "error"

    def __init__(
        self,
        message: str,
        *,
        code: str = "",
        subject: str = "",
        evidence: str = "",
        hint: str = "",
        problems: Sequence[Problem] = (),
    ) -> None:
        super().__init__(message)
        self.message = message
        self.code = code or self.default_code
        self.subject = subject
        self.evidence = evidence
        self.hint = hint
        self.problems = tuple(problems)

    def to_json(self) -> dict[str, Any]:
        """Return the error as the API and `-o json` print it."""
        return {
            "code": self.code,
            "message": self.message,
            "subject": self.subject,
            "evidence": self.evidence,
            "hint": self.hint,
            "exit_status": self.exit_status,
            "problems": [asdict(problem) for problem in self.problems],
        }


class UserError(OvenbirdError):
    """The input is invalid; nothing was changed."""

    exit_status = 2
    default_code = "bad_input"


class Refused(OvenbirdError):
    """A safety rule blocked the request; `code` names the rule."""

    exit_status = 3
    default_code = "refused"


class Degraded(OvenbirdError):
    """Running or completed, but not healthy."""

    exit_status = 4
    default_code = "degraded"


class Down(OvenbirdError):
    """The checked component does not work."""

    exit_status = 5
    default_code = "down"


class Unavailable(OvenbirdError):
    """The query could not be made. This does not mean that the component is down."""

    exit_status = 69
    default_code = "unavailable"


class Bug(OvenbirdError):
    """An internal invariant is violated."""

    exit_status = 70
    default_code = "bug"


class Timeout(OvenbirdError):
    """Not completed in time; the message names what was being waited for."""

    exit_status = 75
    default_code = "timeout"


BY_STATUS: dict[int, type[OvenbirdError]] = {
    cls.exit_status: cls for cls in (UserError, Refused, Degraded, Down, Unavailable, Bug, Timeout)
}


def one_line(error: OvenbirdError) -> str:
    """Return an error with its evidence and hint, for a program that shows only one text."""
    evidence = f" ({' '.join(error.evidence.split())})" if error.evidence else ""
    return "; ".join(filter(None, (error.message + evidence, error.hint)))


def storage_error(error: BaseException) -> Unavailable | None:
    """Return the error for a full or read-only file system, which any write can meet and which is not a bug."""
    if not isinstance(error, OSError) or error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EROFS):
        return None
    return Unavailable(
        f"cannot write {error.filename or 'a file'}: {error.strerror}",
        code="cannot_write",
        hint="run `df -h` and `findmnt` on this host, and free some space or make the file system writable",
    )


def from_json(data: dict[str, Any]) -> OvenbirdError:
    """Rebuild an error from the result of `to_json`, for clients of the HTTP API. Unusable parts are omitted."""
    status, problems = data.get("exit_status"), data.get("problems")
    cls = BY_STATUS.get(status, OvenbirdError) if isinstance(status, int) else OvenbirdError
    return cls(
        **_texts(data, "message", "code", "subject", "evidence", "hint"),
        problems=[_problem(each) for each in problems if isinstance(each, dict)] if isinstance(problems, list) else (),
    )


def _problem(data: dict[str, Any]) -> Problem:
    line = data.get("line")
    return Problem(**_texts(data, "message", "file", "kind", "name", "hint"), line=line if isinstance(line, int) else 0)


def _texts(data: dict[str, Any], *keys: str) -> dict[str, str]:
    """Return these values as strings that can be printed: JSON can encode lone surrogates."""
    return {key: str(data.get(key, "")).encode(errors="backslashreplace").decode() for key in keys}


def preflight_error(problems: list[Problem]) -> UserError:
    """Return one error that lists every problem found on a host."""
    count = f"{len(problems)} problems" if len(problems) > 1 else "1 problem"
    return UserError(f"preflight checks found {count}; nothing was changed", code="unfit_host", problems=problems)
