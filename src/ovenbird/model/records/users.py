"""The roles of users who access the API remotely."""

from enum import StrEnum


class Role(StrEnum):
    """A user's role in one cluster."""

    READ = "read"
    """May read everything except passwords."""
    OPERATE = "operate"
    """May also change everything except users and their permissions."""
