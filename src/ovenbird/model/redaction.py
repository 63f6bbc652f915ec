"""Redacts passwords, keys and tokens from text that leaves the cluster. Pure: the caller supplies the known secrets.

Text that looks like a secret is found by pattern. A known secret is redacted wherever it occurs.
"""

import json
import re
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Any

HIDDEN = "(hidden)"
REPLACED = "(hidden, replaced)"
SECRET_FIELDS = frozenset({"password", "secret", "token", "psk", "authkey"})
MIN_SECRET_LENGTH = 4
"""A shorter secret could be part of any word, so it is redacted only after the name of a secret field."""
_KEY = re.compile(r"-----BEGIN ([A-Z ]*PRIVATE KEY)-----.*?(?:-----END \1-----|\Z)", re.DOTALL)
_END_OF_KEY = re.compile(r"\A.*?-----END [A-Z ]*PRIVATE KEY-----", re.DOTALL)
"""Matches text that starts in the middle of a key."""
_TOKEN = re.compile(r"\bov[a-z]1-[\w-]+")
"""Join tokens and login tokens, by the prefix that `ovenbird.pki.tokens` gives them."""
_BEARER = re.compile(r"(?i)\bbearer\s+(?P<value>[^\s\"',]+)")
_WORDS = "|".join(sorted(SECRET_FIELDS))
_LINE = re.compile(rf"(?im)^([ \t]*)(- )?[\w-]{{0,40}}(?:{_WORDS})[ \t]*:[ \t]+(?P<value>\S.*(?:\n+\1(?(2)  ) +\S.*)*)")
"""A YAML field at the start of a line. Its value is the rest of the line plus any lines that are indented further."""
_STRING = r'"[^"\\]*(?:\\.[^"\\]*)*"'
_FIELD = re.compile(rf"""(?i)(?:{_WORDS})["']?\s*[:=]\s*(?P<value>{_STRING}|'(?:[^']|'')*'|[^\s,}}\]\[{{"']+)""")
_SECRET_KEY = re.compile(rf'(?i)(?:{_WORDS})"$')
_JSON_STRING = re.compile(rf"(?P<string>{_STRING})(?:(?P<colon>\s*:\s*)(?P<value>{_STRING}|[\w.+-]+)?)?")
"""A JSON string. If it is a key, the match includes its value, unless that is an array or an object."""
_JSON_LINE = re.compile(r"(?m)^(\{.*\})$")


def secrets_in(data: Any) -> Iterator[str]:
    """Yield the values of secret fields in parsed JSON or YAML."""
    if isinstance(data, Mapping):
        for key, value in data.items():
            if str(key).lower() in SECRET_FIELDS and isinstance(value, str | int):
                yield str(value)
            else:
                yield from secrets_in(value)
    elif isinstance(data, list | tuple):
        for each in data:
            yield from secrets_in(each)


def without_passwords(data: Any, kept: Container[str] | None = None) -> Any:
    """Return parsed JSON with its passwords hidden. If `kept` is given, other passwords are marked as replaced."""
    if isinstance(data, list):
        return [without_passwords(each, kept) for each in data]
    if not isinstance(data, dict):
        return data
    hidden = {key: without_passwords(each, kept) for key, each in data.items()}
    if password := data.get("password"):
        hidden["password"] = HIDDEN if kept is None or password in kept else REPLACED
    return hidden


def redacted(text: str, known: Iterable[str] = ()) -> str:
    """Return the text with all secrets redacted.

    JSON, including JSON Lines, stays valid. Keys, and numbers and booleans outside secret fields, are kept even if they
    equal a password, because redacting them would reveal that password.
    """
    return _Redactor(known).text(text)


class _Redactor:
    """The patterns for a set of known secrets."""

    def __init__(self, known: Iterable[str]) -> None:
        self._known = {form for secret in known for form in _escaped_forms(secret) if form}
        self._patterns = [_TOKEN, _BEARER, _LINE, _FIELD, *map(_pattern_of, self._known)]
        self._strings: dict[str, str] = {}

    def text(self, text: str) -> str:
        if self._is_json(text):
            return self._json(text)
        text = _END_OF_KEY.sub(HIDDEN, _KEY.sub(HIDDEN, text))
        return "".join(
            self._json(part) if self._is_json(part) else self._plain(part) for part in _JSON_LINE.split(text)
        )

    def _is_json(self, text: str) -> bool:
        if not text.lstrip().startswith(("{", "[")) or text.strip() in self._known:
            return False
        try:
            json.loads(text)
        except ValueError, RecursionError:
            return False
        return True

    def _json(self, text: str) -> str:
        return _JSON_STRING.sub(self._json_part, text)

    def _json_part(self, found: re.Match[str]) -> str:
        string, colon, value = found["string"], found["colon"], found["value"] or ""
        if not colon:
            return self._string(string)
        if _SECRET_KEY.search(string) and value not in ("", "null"):
            value = f'"{HIDDEN}"'
        elif value.startswith('"'):
            value = self._string(value)
        return _TOKEN.sub(HIDDEN, string) + colon + value

    def _string(self, string: str) -> str:
        if string not in self._strings:
            content = json.loads(string)
            clean = self.text(content)
            self._strings[string] = string if clean == content else json.dumps(clean, ensure_ascii=False)
        return self._strings[string]

    def _plain(self, text: str) -> str:
        """Redact plain text. All patterns search the original, so that overlapping secrets are all found."""
        spans = (found.span(found.lastgroup or 0) for pattern in self._patterns for found in pattern.finditer(text))
        parts, done = list[str](), 0
        for start, end in sorted(spans, key=lambda span: (span[0], -span[1])):
            if start >= done:
                is_quoted = text[start] in "\"'" or text[max(0, start - 3) : start].rstrip().endswith('":')
                parts += [text[done:start], f'"{HIDDEN}"' if is_quoted else HIDDEN]
            done = max(done, end)
        return "".join([*parts, text[done:]])


def _pattern_of(secret: str) -> re.Pattern[str]:
    if len(secret) < MIN_SECRET_LENGTH:
        return re.compile(rf"""(?i:{_WORDS})[\s\\"':=]+(?P<value>{re.escape(secret)})(?!\w)""")
    return re.compile(rf"(?<!\d){secret}(?!\d)" if secret.isdigit() else re.escape(secret))


def _escaped_forms(secret: str) -> set[str]:
    """Return a secret in every form in which JSON, nested JSON, YAML and Python escape it."""
    forms = {secret, secret.strip(), secret.replace("'", "''"), repr(secret)[1:-1]}
    for _ in range(2):
        forms |= {json.dumps(form, ensure_ascii=ascii)[1:-1] for form in forms for ascii in (True, False)}
    return forms
