"""Decodes files and detects look-alike characters, as editors and word processors leave them."""

import json
import unicodedata

from ovenbird.model.errors import Problem, UserError

SAVE_AS_UTF8 = "save the file as UTF-8"


def decoded(data: bytes, file: str = "") -> str:
    """Decode the contents of a file. `file` is used only in messages. Raises UserError with the line and a hint."""
    try:
        return data.decode(json.detect_encoding(data))  # YAML has the same rules as JSON
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        message = f"byte 0x{error.object[error.start]:02X} is not valid {error.encoding.upper()}"
        problem = Problem(message=message, file=file, line=line, hint=SAVE_AS_UTF8)
        raise UserError(f"{file or 'the input'} cannot be read", subject=file, problems=[problem]) from None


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
