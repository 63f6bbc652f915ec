"""Characters that look like plain ones and are none: what word processors, chats and web pages put in their place."""

from __future__ import annotations

import unicodedata

_HINTS = {
    **dict.fromkeys("\u201c\u201d\u201e\u201f\u00ab\u00bb\u2033", 'type the plain quote "'),
    **dict.fromkeys("\u2018\u2019\u201a\u201b\u2032", "type the plain quote '"),
    **dict.fromkeys("\u2010\u2011\u2012\u2013\u2014\u2212\ufe63\uff0d", "type the plain hyphen -"),
    **dict.fromkeys("\u200b\u200c\u200d\u2060\ufeff\u00ad", "nobody can see it: remove it"),
}


def lookalike_hint(text: str) -> str:
    """Return a hint that names the first such character and says what to do; "" when there is none."""
    if not text.isascii():
        has_latin = any(character.isascii() and character.isalpha() for character in text)
        for character in text:
            plain = unicodedata.normalize("NFKC", character)  # a full-width letter, a space that never breaks
            alike = f"type the plain {'space' if plain == ' ' else plain}" if plain != character else ""
            if what := _HINTS.get(character) or (alike if plain.isascii() else ""):
                return f"{character!r} is U+{ord(character):04X}, {unicodedata.name(character, '').lower()}; {what}"
            if has_latin and unicodedata.name(character, "").startswith(("CYRILLIC", "GREEK")):
                return (
                    f"{character!r} is U+{ord(character):04X}, {unicodedata.name(character).lower()}, no Latin letter"
                )
    return ""
