"""Users."""

from __future__ import annotations

from typing import Annotated

from ovenbird.api.http.replies import Body
from ovenbird.model.records.users import Role
from ovenbird.model.replies import Reply, one_of


class Grant(Body):
    """The user to grant access to."""

    name: str
    role: Annotated[str, one_of(role.value for role in Role)]
    valid_s: int = 90 * 24 * 3600


class User(Reply):
    """A user with remote access."""

    name: str
    role: str
    created_s: int
    expires_s: int


class Users(Reply):
    """The users with remote access."""

    access: list[User]


class Granted(User):
    """A user, and the token for `ovenbird login`."""

    token: str


class TrustedCertificates(Reply):
    """The cluster's CA certificates, in PEM format."""

    trusted: str


class Context(User, TrustedCertificates):
    """What a remote user's client needs to reach the cluster."""

    cluster: str
    doors: list[str]
    """The addresses of the central hosts."""
    mark: str
    """Responses carry it in the header Ovenbird-Context. When it changes, fetch the context again."""
