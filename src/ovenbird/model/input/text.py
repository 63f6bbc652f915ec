"""Decodes file contents: UTF-8, or UTF-16 and UTF-32 with a byte order mark, as Windows editors and shells write.

Other encodings cannot be detected reliably and are never guessed. This module never reads a file; callers pass the
bytes.
"""

from __future__ import annotations

import codecs

from ovenbird.model.errors import Problem, UserError

_BOMS = (
    (codecs.BOM_UTF32_LE, "utf-32"),  # before UTF-16, whose BOM is a prefix of this one
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
    (codecs.BOM_UTF8, "utf-8-sig"),
)
SAVE_AS_UTF8 = "save the file as UTF-8"


def decoded(data: bytes, file: str = "") -> str:
    """Decode the contents of a file. `file` is used only in messages. Raises UserError with the line and a hint."""
    encoding = next((name for mark, name in _BOMS if data.startswith(mark)), "utf-8")
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        if encoding != "utf-8":
            raise _unreadable(
                file, 0, f"the file has a {encoding[:6].upper()} byte order mark but cannot be decoded: {error.reason}"
            ) from None
        line = data.count(b"\n", 0, error.start) + 1
        raise _unreadable(file, line, f"byte 0x{data[error.start]:02X} is not valid UTF-8") from None
    if "\0" in text[:100]:
        raise _unreadable(file, 1, "the file contains zero bytes; it may be UTF-16 without a byte order mark")
    return text


def _unreadable(file: str, line: int, message: str) -> UserError:
    problem = Problem(message=message, file=file, line=line, hint=SAVE_AS_UTF8)
    return UserError(f"{file or 'the input'} cannot be read", subject=file, problems=[problem])
