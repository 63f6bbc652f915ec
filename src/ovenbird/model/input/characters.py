"""Detects Unicode look-alikes that word processors, chat programs and web pages substitute for ASCII characters."""

from __future__ import annotations

import unicodedata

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
