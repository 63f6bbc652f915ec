"""Rules for times that another host, or this one earlier, may have taken from a wrong clock. Pure."""

MAX_SKEW_S = 300
"""A time that is further in the future is from a wrong clock."""
_MAX_REQUEST_S = 3600


def is_future(at_s: float, now_s: float) -> bool:
    """Whether something claims to have happened after now."""
    return at_s > now_s + MAX_SKEW_S


def is_pending(until_s: float, now_s: float) -> bool:
    """Whether a request's deadline is still to come. None is so far ahead that it could block others for long."""
    return 0 < until_s - now_s < _MAX_REQUEST_S
