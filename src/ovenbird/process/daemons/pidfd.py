"""Daemons are watched and signalled through pidfds, which some builds of Python and old kernels lack."""

from __future__ import annotations

import os
import signal
import sys

from ovenbird.model.errors import UserError


def require_pidfd() -> None:
    """Raise UserError unless pidfd_open(2) works."""
    if not hasattr(os, "pidfd_open") or not hasattr(signal, "pidfd_send_signal"):
        message = f"{sys.executable} was built without os.pidfd_open, which Ovenbird needs to watch its daemons"
        raise UserError(message, code="no_pidfd", hint="install Ovenbird with the distribution's own Python")
    try:
        os.close(os.pidfd_open(os.getpid()))
    except OSError as error:
        hint = "it needs Linux 5.3 or newer, and a container must allow that system call"
        message = "pidfd_open(2) does not work here, which Ovenbird needs to watch its daemons"
        raise UserError(message, code="no_pidfd", evidence=str(error), hint=hint) from None
