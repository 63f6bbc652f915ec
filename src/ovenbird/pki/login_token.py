"""Login tokens: the central hosts' addresses, the CA fingerprints and a user's secret.

They are encoded like join tokens (`ovenbird.pki.tokens`), but with another prefix, so the two cannot be confused.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass, field

from ovenbird.pki.tokens import LOGIN_PREFIX, damaged_token_error, decode_token, encode_token, is_address


@dataclass(frozen=True, slots=True, kw_only=True)
class LoginToken:
    """One user's token for one cluster."""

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
