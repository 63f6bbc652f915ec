"""Incremental JSON decoding. OVSDB sends JSON texts back to back without other framing (RFC 7047 section 4).

The dump of a large database is one document of tens of megabytes, and a single `json.loads` would block the interpreter
for seconds. So this module parses the outer levels (message, result, tables, rows) itself and passes only the rows to
the C decoder, as many at a time as have arrived. Only the unread input is buffered, the work per `feed` is proportional
to its input, and rows can be converted while the rest of the dump is still arriving.

This module must never do I/O or interpret the messages.
"""

import codecs
import json
import re
from collections.abc import Callable
from json.decoder import scanstring  # type: ignore[attr-defined]  # the C function behind every JSON string
from typing import Any

from ovenbird.ovsdb.errors import ProtocolError

Converter = Callable[[dict[str, Any]], dict[str, Any]]
"""Converts decoded rows to their stored form. Both are keyed by UUID."""
ConverterFor = Callable[[dict[str, Any], str], Converter | None]

_SCAN: Callable[[str, int], tuple[Any, int]] = json.JSONDecoder().scan_once  # type: ignore[attr-defined]
_SCAN_ERRORS = (StopIteration, ValueError, RecursionError)
"""A fast path leaves such text to the general parser, which reports the error."""
_BLANKS = " \t\r\n"
_ROW_DEPTH = 4
"""message {} > result [] > tables {} > rows {} > one row: the level at which the C decoder takes over."""
_RESULT_DEPTH = 2
"""message {} > result []: the level that holds the results of a transaction's operations."""
_ANSWERS = re.compile(r"(?:\{[^{}]*\},)+")
"""Matches operation results without rows, as far as that can be determined without parsing strings."""
_BETWEEN_ROWS = '}},"'
_ROWS_CHARS = 32 * 1024
"""Characters of row text decoded at a time. The result still fits in the CPU cache when it is converted."""
_WHOLE_CHARS = 32 * 1024
"""Messages up to this size are first tried with a single decoder call. That covers almost all except dumps."""
_DESCEND_CHARS = 512 * 1024
"""An incomplete value longer than this is parsed level by level instead of being retried from its start."""
_LONGEST_TOKEN = 12
"""An error this close to the end of the text may be a truncated token (`\\ud83d\\ude00` is the longest)."""
_NUMBER_PART = re.compile(r"[.eE]?[+-]?")
_MAY_END_STRING = re.compile(r'"(?<![^\\]\\")')
"""A quote, unless exactly one backslash precedes it."""

_START, _AFTER_VALUE, _AFTER_COMMA = range(3)


class _Frame:
    """One open container."""

    __slots__ = ("attached", "closer", "container", "convert", "key", "state")

    def __init__(self, container: Any, convert: Converter | None, attached: bool) -> None:
        self.container = container
        self.attached = attached
        self.closer = "}" if isinstance(container, dict) else "]"
        self.convert = convert
        self.key: str | None = None
        self.state = _START


class _Incomplete(Exception):
    """The next token has not fully arrived yet."""


class JsonStream:
    """Incremental decoder of concatenated JSON objects.

    `converter_for(partial message, key)` is called on entering a container at the fourth level, which holds the rows of
    one table in a monitor reply or update. The function that it returns converts the decoded rows.
    """

    def __init__(self, converter_for: ConverterFor | None = None) -> None:
        self._decode = codecs.getincrementaldecoder("utf-8")("replace").decode  # servers pass on any bytes
        self._converter_for = converter_for
        self._text = ""
        self._pos = 0
        self._stack: list[_Frame] = []
        self._done: list[dict[str, Any]] = []
        self._string_parts: list[str] | None = None
        """While the text ends within a string: what has arrived since. A long string is then scanned only once."""

    @property
    def idle(self) -> bool:
        """Whether no document is partially read."""
        return not self._stack and not self._text[self._pos :].strip(_BLANKS)

    def feed(self, data: bytes) -> list[dict[str, Any]]:
        """Consume more bytes, split at any position, and return the messages that are now complete.

        Raises ProtocolError if the bytes are not a sequence of JSON objects.
        """
        text = self._decode(data)
        if (parts := self._string_parts) is not None:
            before = (parts[-1] if parts else self._text)[-2:]
            if len(before) == 2 and not _MAY_END_STRING.search(before + text, 2):
                parts.append(text)
                return []
        self._text = "".join((self._text[self._pos :], *(self._string_parts or ()), text))
        self._pos, self._string_parts = 0, None
        try:
            while True:
                self._step()
        except _Incomplete:
            done, self._done = self._done, []
            return done

    def _step(self) -> None:
        """Read one token or one complete innermost value."""
        char = self._peek()
        if not self._stack:
            self._begin_message(char)
            return
        frame = self._stack[-1]
        if char == frame.closer and frame.state != _AFTER_COMMA and frame.key is None:
            self._pos += 1
            self._stack.pop()
            self._leave(frame)
        elif frame.state == _AFTER_VALUE:
            self._expect(",")
            frame.state = _AFTER_COMMA
        elif frame.closer == "}" and frame.key is None:
            if len(self._stack) == _ROW_DEPTH and self._read_rows(frame):
                return
            frame.key = self._read_key()
        elif char == "{" and len(self._stack) == _RESULT_DEPTH and self._read_answers(frame):
            return
        else:
            self._read_value(char)

    def _begin_message(self, char: str) -> None:
        if char != "{":
            raise ProtocolError(f"a message must be a JSON object, not {self._text[self._pos : self._pos + 40]!r}")
        if len(self._text) - self._pos <= _WHOLE_CHARS:
            try:
                message, self._pos = self._scan()
            except _Incomplete:
                pass
            else:
                self._done.append(message)
                return
        self._pos += 1
        self._stack.append(_Frame({}, None, False))

    def _read_key(self) -> str:
        if self._text[self._pos] != '"':
            raise ProtocolError(f"expected a name, not {self._text[self._pos : self._pos + 40]!r}")
        try:
            key: str
            key, end = scanstring(self._text, self._pos + 1, True)
        except json.JSONDecodeError as error:
            raise self._cut_or_bad(error) from error
        start, self._pos = self._pos, end
        try:
            self._peek()
        except _Incomplete:
            self._pos = start
            raise
        self._expect(":")
        return key

    def _read_value(self, char: str) -> None:
        if char in "{[" and len(self._stack) < _ROW_DEPTH:
            self._enter(char)
            return
        try:
            value, end = self._scan()
        except _Incomplete:
            if char in "{[" and len(self._text) - self._pos > _DESCEND_CHARS:
                self._enter(char)
                return
            raise
        if _NUMBER_PART.fullmatch(self._text, end):
            raise _Incomplete  # a number may continue in the next chunk ("0" of "0.5"); a delimiter always follows
        self._pos = end
        self._attach(value)

    def _read_rows(self, frame: _Frame) -> bool:
        """Read all available rows in the compact form that ovsdb-server writes. This is the hot path.

        Any other form is left to the general parser. Returns whether any row was read.
        """
        rows = self._rows_at_once() or self._rows_one_by_one()
        if not rows:
            return False
        frame.container.update(rows if frame.convert is None else frame.convert(rows))
        frame.state = _AFTER_COMMA
        return True

    def _rows_at_once(self) -> dict[str, Any]:
        """Decode everything up to the last apparent end of a row in one call.

        If that position is inside a string or past the table's last row, the text is not a JSON object and nothing is
        read.
        """
        text, pos = self._text, self._pos
        cut = text.rfind(_BETWEEN_ROWS, pos, pos + _ROWS_CHARS)
        if cut < 0 or text[pos] != '"':
            return {}
        try:
            rows, end = _SCAN(whole := f"{{{text[pos : cut + 2]}}}", 0)
        except _SCAN_ERRORS:
            return {}
        if end != len(whole):
            return {}
        self._pos = cut + 3
        found: dict[str, Any] = rows
        return found

    def _rows_one_by_one(self) -> dict[str, Any]:
        """Read consecutive `"key":value,` pairs for as long as the text has that form."""
        text, pos, found = self._text, self._pos, dict[str, Any]()
        end = len(text)
        while True:
            quote = text.find('"', pos + 1)
            if quote < 0 or text[pos] != '"' or text[quote + 1 : quote + 2] != ":":
                break
            key = text[pos + 1 : quote]
            if "\\" in key:
                break
            try:
                value, after = _SCAN(text, quote + 2)
            except _SCAN_ERRORS:
                break
            if after + 1 >= end or text[after] != ",":
                break
            found[key] = value
            pos = after + 1
        self._pos = pos
        return found

    def _read_answers(self, frame: _Frame) -> bool:
        """Decode a run of `{...},` results without rows in one call. A large transaction has one per operation.

        If a brace in a string ends the run too early, the run is not valid JSON and is left to the general parser.
        Returns whether any result was read.
        """
        run = _ANSWERS.match(self._text, self._pos) if frame.closer == "]" else None
        if run is None:
            return False
        try:
            answers, end = _SCAN(text := f"[{run[0][:-1]}]", 0)
        except _SCAN_ERRORS:
            return False
        if end != len(text):
            return False
        frame.container.extend(answers)
        frame.state = _AFTER_COMMA
        self._pos = run.end()
        return True

    def _enter(self, char: str) -> None:
        self._pos += 1
        parent = self._stack[-1]
        convert = None
        if char == "{" and len(self._stack) == _ROW_DEPTH - 1 and parent.key is not None and self._converter_for:
            convert = self._converter_for(self._stack[0].container, parent.key)
        container: Any = {} if char == "{" else []
        early = parent.convert is None  # what was read so far must be visible to `converter_for`
        if early and parent.key is None:
            parent.container.append(container)
        elif early:
            parent.container[parent.key] = container
        self._stack.append(_Frame(container, convert, early))

    def _leave(self, frame: _Frame) -> None:
        if not frame.attached:
            self._attach(frame.container)
            return
        parent = self._stack[-1]
        parent.key, parent.state = None, _AFTER_VALUE

    def _attach(self, value: Any) -> None:
        if not self._stack:
            self._done.append(value)
            return
        frame = self._stack[-1]
        frame.state = _AFTER_VALUE
        if frame.key is None:
            frame.container.append(value)
            return
        row = {frame.key: value}
        frame.container.update(row if frame.convert is None else frame.convert(row))
        frame.key = None

    def _peek(self) -> str:
        text, pos = self._text, self._pos
        end = len(text)
        while pos < end and text[pos] in _BLANKS:
            pos += 1
        self._pos = pos
        if pos >= end:
            raise _Incomplete
        return text[pos]

    def _expect(self, wanted: str) -> None:
        if self._text[self._pos] != wanted:
            raise ProtocolError(f"expected {wanted!r}, not {self._text[self._pos : self._pos + 40]!r}")
        self._pos += 1

    def _scan(self) -> tuple[Any, int]:
        try:
            return _SCAN(self._text, self._pos)
        except StopIteration as error:
            raise self._cut_or_bad(json.JSONDecodeError("Expecting value", self._text, error.value)) from error
        except json.JSONDecodeError as error:
            raise self._cut_or_bad(error) from error
        except ValueError as error:
            raise ProtocolError("a number has too many digits") from error
        except RecursionError as error:
            raise ProtocolError("a value is nested too deeply") from error

    def _cut_or_bad(self, error: json.JSONDecodeError) -> Exception:
        """Distinguish truncated text from text that can never become valid JSON."""
        is_in_string = error.msg.startswith("Unterminated string")
        if is_in_string or error.pos >= len(self._text) - _LONGEST_TOKEN:
            self._string_parts = [] if is_in_string else None
            return _Incomplete()
        return ProtocolError(f"not JSON: {error}")
