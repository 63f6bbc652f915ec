"""Bytes of a file to text: UTF-8, or UTF-16 and UTF-32 with their mark, as Windows' editors and shells save them.

Other encodings cannot be told apart, so they are never guessed. It must never read a file: callers hand over the bytes.
"""

from __future__ import annotations

import codecs

from ovenbird.model.errors import Problem, UserError

_BOMS = (
    (codecs.BOM_UTF32_LE, "utf-32"),  # before UTF-16, whose mark it begins with
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
    (codecs.BOM_UTF8, "utf-8-sig"),
)
SAVE_AS_UTF8 = "save the file as UTF-8"


def decoded(data: bytes, file: str = "") -> str:
    """Return the text of a file; `file` is only for messages. Raises UserError that names the line and what to do."""
    encoding = next((name for mark, name in _BOMS if data.startswith(mark)), "utf-8")
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        if encoding != "utf-8":
            raise _unreadable(file, 0, f"it begins like {encoding[:6].upper()}, and is not: {error.reason}") from None
        line = data.count(b"\n", 0, error.start) + 1
        raise _unreadable(file, line, f"byte 0x{data[error.start]:02X} here is not UTF-8 text") from None
    if "\0" in text[:100]:
        raise _unreadable(file, 1, "it holds zero bytes, as UTF-16 without its mark does")
    return text


def _unreadable(file: str, line: int, message: str) -> UserError:
    problem = Problem(message=message, file=file, line=line, hint=SAVE_AS_UTF8)
    return UserError(f"{file or 'the input'} cannot be read", subject=file, problems=[problem])
