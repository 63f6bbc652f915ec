"""Decodes files and detects look-alike characters, as editors and word processors leave them."""

import codecs
import unicodedata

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
    """Decode the contents of a file. `file` is used only in messages. Raises UserError with the line and a hint.

    Encodings other than UTF-8, or UTF-16 and UTF-32 with a byte order mark,
    cannot be detected reliably and are never guessed.
    """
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


_HINTS = {
    **dict.fromkeys("\u201c\u201d\u201e\u201f\u00ab\u00bb\u2033", 'replace it with the ASCII quote "'),
    **dict.fromkeys("\u2018\u2019\u201a\u201b\u2032", "replace it with the ASCII quote '"),
    **dict.fromkeys("\u2010\u2011\u2012\u2013\u2014\u2212\ufe63\uff0d", "replace it with the ASCII hyphen -"),
    **dict.fromkeys("\u200b\u200c\u200d\u2060\ufeff\u00ad", "remove this invisible character"),
}


def lookalike_hint(text: str) -> str:
    """Return a hint that names the first look-alike character and its replacement, or "" if there is none."""
    if not text.isascii():
        has_latin = any(character.isascii() and character.isalpha() for character in text)
        for character in text:
            plain = unicodedata.normalize("NFKC", character)  # e.g. a full-width letter or a no-break space
            alike = f"replace it with the ASCII {'space' if plain == ' ' else plain}" if plain != character else ""
            if what := _HINTS.get(character) or (alike if plain.isascii() else ""):
                return f"{character!r} is U+{ord(character):04X}, {unicodedata.name(character, '').lower()}; {what}"
            if has_latin and unicodedata.name(character, "").startswith(("CYRILLIC", "GREEK")):
                return (
                    f"{character!r} is U+{ord(character):04X}, {unicodedata.name(character).lower()}, not a Latin "
                    "letter"
                )
    return ""
