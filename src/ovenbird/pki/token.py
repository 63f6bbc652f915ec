"""What a host needs to join: for whom it is, whom to ask, whom to trust, and the secret that proves the invitation.

A token is one word, so that it survives terminals, chats and shells. It must never hold a private key.
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
import secrets
from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from typing import Any, TypeVar

from pydantic import TypeAdapter

from ovenbird.model.errors import Refused, UserError

_JOIN_PREFIX = "ovb1-"
"""Form of the text; another form gets another mark."""
LOGIN_PREFIX = "ovl1-"
"""Of the tokens that people get."""
_USES = {
    _JOIN_PREFIX: "it is for a host: `ovenbird join` takes it there",
    LOGIN_PREFIX: "it is for a person: `ovenbird login` takes it",
}
T = TypeVar("T")
_WHITESPACE = re.compile(r"\s+")
"""A terminal may have broken the word, and people copy that."""


class Purpose(StrEnum):
    """What a join token is for."""

    HOST = "host"
    WITNESS = "witness"


_COMMANDS = {Purpose.HOST.value: "ovenbird join", Purpose.WITNESS.value: "ovenbird witness"}


@dataclass(frozen=True, slots=True)
class Scope:
    """What a join token allows.

    It is the start of the secret (`host.compute.RANDOM`), so the hash that the cluster stores covers it: a token with
    an edited scope is unknown there. Older versions pass such a secret on like any other.
    """

    purpose: str = ""
    """A `Purpose`; "" in tokens of older versions, which serve either."""
    roles: tuple[str, ...] = ()
    """The roles that the host gets; none: its first join chooses them."""

    @classmethod
    def of(cls, secret: str) -> Scope:
        """Return the scope that a secret states."""
        words = secret.split(".")[:-1]
        return cls(words[0], tuple(words[1:])) if words else cls()

    def new_secret(self) -> str:
        """Return a new secret with this scope."""
        return ".".join([self.purpose, *self.roles, new_secret()])

    def check(self, host: str, purpose: Purpose, roles: Collection[str] = ()) -> None:
        """Raise Refused unless the token is for that purpose, and for these roles if any are given."""
        if self.purpose not in ("", purpose):
            add = f"ovenbird host add {host}{' --witness' if purpose is Purpose.WITNESS else ''}"
            raise Refused(
                f"the token of {host} is for `{_COMMANDS.get(self.purpose, 'another command')}`",
                code="token_purpose",
                subject=host,
                hint=f"`{add}` on a central host prints one for `{_COMMANDS[purpose]}`",
            )
        if self.roles and roles and set(roles) != set(self.roles):
            raise Refused(
                f"the token of {host} is for exactly these roles: {', '.join(self.roles)}",
                code="token_roles",
                subject=host,
                hint=f"`ovenbird host add {host} --roles ROLE,...` on a central host prints one for other roles",
            )


@dataclass(frozen=True, slots=True, kw_only=True)
class Token:
    """One invitation, as the invited host knows it."""

    cluster: str
    host: str
    doors: tuple[str, ...]
    """Addresses of the central hosts."""
    authority: str
    """`authority.fingerprint` of the certificate that hosts of this cluster trust."""
    secret: str = field(repr=False)

    @property
    def scope(self) -> Scope:
        """What it allows."""
        return Scope.of(self.secret)

    def text(self) -> str:
        """Return the word."""
        return encode_token(_JOIN_PREFIX, asdict(self))


def read_token(text: str) -> Token:
    """Return what a word says. Raises UserError when it is none, or not whole."""
    return decode_token(_JOIN_PREFIX, text, Token, "copy the whole word that `ovenbird host add` has printed")


def encode_token(mark: str, fields: Mapping[str, Any]) -> str:
    """Return fields as one word that begins with a mark."""
    return mark + base64.urlsafe_b64encode(json.dumps(fields, separators=(",", ":")).encode()).decode().rstrip("=")


def decode_token(mark: str, text: str, form: type[T], hint: str) -> T:
    """Return what a word with that mark says. Raises UserError with the hint."""
    word = _WHITESPACE.sub("", text)
    if not word.startswith(mark):
        use = next((use for begin, use in _USES.items() if word.startswith(begin)), "")
        raise UserError(f"this is {'another kind of' if use else 'no'} token", code="bad_token", hint=use or hint)
    try:
        body = word.removeprefix(mark)
        found = base64.b64decode(body + "=" * (-len(body) % 4), altchars=b"-_", validate=True)
        read = TypeAdapter(form).validate_json(found)
    except ValueError as error:  # those of base64 and pydantic are, too
        raise UserError("the token is not whole", code="bad_token", hint=hint) from error
    if not all(getattr(read, each) for each in read.__annotations__):
        raise UserError("the token is not whole", code="bad_token", hint=hint)
    return read


def new_secret() -> str:
    """Return a secret that nobody guesses."""
    return secrets.token_urlsafe(18)


def hash_secret(secret: str) -> str:
    """Return by what the cluster knows a secret, without knowing it."""
    return hashlib.sha256(secret.encode(errors="replace")).hexdigest()
