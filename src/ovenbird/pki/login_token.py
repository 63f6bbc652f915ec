"""What a person needs to work with a cluster from their own machine: whom to ask, whom to trust, and a secret.

One word, as tokens of hosts are (`ovenbird.pki.token`), of another form: neither can be taken for the other.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass, field

from ovenbird.pki.token import LOGIN_PREFIX, decode_token, encode_token


@dataclass(frozen=True, slots=True, kw_only=True)
class LoginToken:
    """One person's token for one cluster."""

    cluster: str
    name: str
    """Whose it is."""
    doors: tuple[str, ...]
    """Addresses of the central hosts."""
    authorities: tuple[str, ...]
    """`authority.fingerprint` of each certificate that the cluster's hosts trust: two while it is replaced."""
    secret: str = field(repr=False)

    def text(self) -> str:
        """Return the word."""
        return encode_token(LOGIN_PREFIX, asdict(self))


def read_login(text: str) -> LoginToken:
    """Return what a word says. Raises UserError when it is none, or not whole."""
    hint = "copy the whole word that `ovenbird access add` has printed"
    return decode_token(LOGIN_PREFIX, text, LoginToken, hint)
