"""Daemons are watched and signalled through pidfds, which old kernels and some containers lack."""

import os

from ovenbird.model.errors import UserError
from ovenbird.process import syscalls


def require_pidfd() -> None:
    """Raise UserError unless pidfd_open(2) works."""
    try:
        os.close(syscalls.pidfd_open(os.getpid()))
    except OSError as error:
        hint = "it needs Linux 5.3 or newer, and a container must allow that system call"
        message = "pidfd_open(2) does not work here, which Ovenbird needs to watch its daemons"
        raise UserError(message, code="no_pidfd", evidence=str(error), hint=hint) from None
