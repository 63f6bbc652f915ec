"""Join tokens and login tokens, and the CA certificates that they vouch for."""

import base64
import hashlib
import json
import re
import secrets
import ssl
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from ipaddress import ip_address
from typing import Any

from pydantic import TypeAdapter

from ovenbird.model.cluster import Role
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.names import NAME_PATTERN

_JOIN_PREFIX = "ovb1-"
"""Identifies the format; a new format needs a new prefix."""
LOGIN_PREFIX = "ovl1-"
"""The prefix of login tokens."""
_USES = {
    _JOIN_PREFIX: "this is a join token: use it with `ovenbird join`",
    LOGIN_PREFIX: "this is a login token: use it with `ovenbird login`",
}
_WHITESPACE = re.compile(r"\s+")
"""A token copied from a terminal may contain line breaks."""


class Purpose(StrEnum):
    """What a join token is for."""

    HOST = "host"
    WITNESS = "witness"


_COMMANDS = {Purpose.HOST.value: "ovenbird join", Purpose.WITNESS.value: "ovenbird host witness"}


@dataclass(frozen=True, slots=True)
class Scope:
    """What a join token allows.

    The scope is the prefix of the secret (`host.compute.RANDOM`), so the hash that the cluster stores covers it, and a
    token with an edited scope is rejected.
    """

    purpose: str = ""
    """A `Purpose`; "" in tokens from older versions, which are valid for either."""
    roles: tuple[str, ...] = ()
    """The roles that the host gets. If empty, the host chooses them when it first joins."""

    @classmethod
    def of(cls, secret: str) -> Scope:
        """Return the scope encoded in a secret."""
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
                hint=f"run `{add}` on a central host to get a token for `{_COMMANDS[purpose]}`",
            )
        if self.roles and roles and set(roles) != set(self.roles):
            raise Refused(
                f"the token of {host} is for exactly these roles: {', '.join(self.roles)}",
                code="token_roles",
                subject=host,
                hint=(
                    f"run `ovenbird host add {host} --roles ROLE,...` on a central host to get a token for other roles"
                ),
            )


@dataclass(frozen=True, slots=True, kw_only=True)
class Token:
    """A decoded join token.

    A token is a single word, so that it survives terminals, chat clients and shells. It must never contain a private
    key.
    """

    cluster: str
    host: str
    doors: tuple[str, ...]
    """Addresses of the central hosts."""
    authority: str
    """The `fingerprint` of the CA certificate that the cluster trusts."""
    secret: str = field(repr=False)

    @property
    def scope(self) -> Scope:
        """What the token allows."""
        return Scope.of(self.secret)

    def text(self) -> str:
        """Return the encoded token."""
        return encode_token(_JOIN_PREFIX, asdict(self))


def read_token(text: str) -> Token:
    """Decode a join token. Raises UserError if it is invalid or truncated."""
    hint = "copy the complete token that `ovenbird host add` printed"
    token = decode_token(_JOIN_PREFIX, text, Token, hint)
    has_known_roles = set(token.scope.roles) <= {role.value for role in Role}
    if not (has_known_roles and re.fullmatch(NAME_PATTERN, token.host) and all(map(is_address, token.doors))):
        raise damaged_token_error(hint)
    return token


def is_address(text: str) -> bool:
    """Return whether a text is an IP address without a zone, which could be any text."""
    try:
        ip_address(text)
    except ValueError:
        return False
    return "%" not in text


def damaged_token_error(hint: str) -> UserError:
    """Return the error for a token that can be decoded but is unusable. Tokens have no checksum."""
    return UserError("the token is damaged", code="bad_token", hint=hint)


def encode_token(prefix: str, fields: Mapping[str, Any]) -> str:
    """Encode fields as one word with a prefix."""
    return prefix + base64.urlsafe_b64encode(json.dumps(fields, separators=(",", ":")).encode()).decode().rstrip("=")


def decode_token[T](prefix: str, text: str, form: type[T], hint: str) -> T:
    """Decode a token with this prefix. Raises UserError with the hint."""
    word = _WHITESPACE.sub("", text)
    if not word.startswith(prefix):
        use = next((use for begin, use in _USES.items() if word.startswith(begin)), "")
        raise UserError(f"this is {'the wrong kind of' if use else 'not a'} token", code="bad_token", hint=use or hint)
    try:
        body = word.removeprefix(prefix)
        found = base64.b64decode(body + "=" * (-len(body) % 4), altchars=b"-_", validate=True)
        read = TypeAdapter(form).validate_json(found)
    except ValueError as error:  # base64's and pydantic's errors are ValueErrors
        raise UserError("the token is incomplete", code="bad_token", hint=hint) from error
    if not all(getattr(read, each) for each in form.__annotations__):
        raise UserError("the token is incomplete", code="bad_token", hint=hint)
    return read


def new_secret() -> str:
    """Return a random secret."""
    return secrets.token_urlsafe(18)


def hash_secret(secret: str) -> str:
    """Return the hash that the cluster stores in place of a secret."""
    return hashlib.sha256(secret.encode(errors="replace")).hexdigest()


@dataclass(frozen=True, slots=True, kw_only=True)
class LoginToken:
    """One user's token for one cluster.

    It is encoded like a join token, but with another prefix, so the two cannot be confused.
    """

    cluster: str
    name: str
    """The user's name."""
    doors: tuple[str, ...]
    """Addresses of the central hosts."""
    authorities: tuple[str, ...]
    """The `fingerprint` of each CA certificate that the cluster trusts; there are two during a rotation."""
    secret: str = field(repr=False)

    def text(self) -> str:
        """Return the encoded token."""
        return encode_token(LOGIN_PREFIX, asdict(self))


def read_login(text: str) -> LoginToken:
    """Decode a login token. Raises UserError if it is invalid or truncated."""
    hint = "copy the complete token that `ovenbird access add` printed"
    token = decode_token(LOGIN_PREFIX, text, LoginToken, hint)
    header = token.name + token.secret  # they are sent in an HTTP header
    if not (header.isascii() and header.isprintable() and all(map(is_address, token.doors))):
        raise damaged_token_error(hint)
    return token


_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


def pinned_certificates(text: str, fingerprints: Collection[str]) -> str:
    """Return the certificates in a PEM text that have one of these fingerprints, or "".

    They are encoded again, because OpenSSL trusts every certificate that it finds in a text.
    """
    found = ""
    for block in _CERTIFICATE.findall(text):
        with suppress(ValueError):
            der = ssl.PEM_cert_to_DER_cert(block)
            if hashlib.sha256(der).hexdigest() in fingerprints:
                found += ssl.DER_cert_to_PEM_cert(der)
    return found
