"""The exceptions of the OVSDB client, organized by what the caller should do next.

    OvsdbError                              details
    +-- NotConnected                        nothing was sent; wait for a connection and try again
    +-- ConnectionLost                      sent, no reply: the OUTCOME IS UNKNOWN; read before writing again
    +-- DeadlineExceeded                    no reply in time: the outcome of a transaction is also unknown
    +-- WrongCluster, StaleServer, NotLeader  this server must not be used
    +-- SchemaError                         the table, column or value does not match the server's schema
    +-- ProtocolError                       the peer violates the OVSDB protocol
    +-- UnixctlError                        an ovs-appctl command failed
    +-- TransactionError                    the server rejected the transaction; nothing was changed
        +-- WaitFailed, ConstraintViolation, ReferentialIntegrityViolation, NotOwner,
            PermissionDenied, NotAllowed, DuplicateUuid, Aborted, Canceled

A TransactionError is a definite outcome. ConnectionLost and DeadlineExceeded are not.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any


class OvsdbError(Exception):
    """Base class of all exceptions that this package raises deliberately."""

    def __init__(self, details: str) -> None:
        super().__init__(details)
        self.details = details


class NotConnected(OvsdbError):
    """There is no usable connection; nothing was sent."""


class ConnectionLost(OvsdbError):
    """The connection ended before the reply arrived. The request may or may not have been executed."""


class DeadlineExceeded(OvsdbError):
    """No reply arrived in time. A request that was already sent may or may not be executed."""


class WrongCluster(OvsdbError):
    """The server belongs to a different cluster than the expected one."""


class StaleServer(OvsdbError):
    """The server's log is behind what this client has already seen."""


class NotLeader(OvsdbError):
    """The server is not the leader of its cluster, and the client requires the leader."""


class SchemaError(OvsdbError):
    """A table, column or value that the server's schema does not have."""


class ProtocolError(OvsdbError):
    """The peer sent something that is not JSON-RPC or not OVSDB."""


MALFORMED = (LookupError, TypeError, AttributeError, ValueError, OverflowError, RecursionError)
"""What Python raises when decoded JSON does not have the expected structure."""


@contextmanager
def reading(what: str) -> Iterator[None]:
    """Raise ProtocolError if the JSON that is read inside does not have the expected structure."""
    try:
        yield
    except MALFORMED as error:
        raise ProtocolError(f"{what} cannot be read: {error!r}") from error


class UnixctlError(OvsdbError):
    """The daemon rejected a control command, or its socket did not respond."""


class TransactionError(OvsdbError):
    """The server rejected the transaction, and none of its operations took effect (RFC 7047 section 4.1.3)."""

    def __init__(
        self,
        tag: str,
        details: str,
        *,
        operation_index: int | None = None,
        operation: Mapping[str, Any] | None = None,
    ) -> None:
        place = "at commit" if operation_index is None else f"in operation {operation_index}"
        if operation is not None:
            place += f" ({operation.get('op')} {operation.get('table', '')}".rstrip() + ")"
        super().__init__(f"{tag} {place}: {details}")
        self.tag = tag
        self.details = details
        self.operation_index = operation_index
        """Index into the transaction's operations; None when the whole transaction failed at commit."""
        self.operation = operation
        """The operation in wire format, or None for a failure at commit time."""


class WaitFailed(TransactionError):
    """A `wait` did not hold within its timeout ("timed out")."""


class ConstraintViolation(TransactionError):
    """A value out of range, or a second row with the same index columns."""


class ReferentialIntegrityViolation(TransactionError):
    """A strong reference to a row that does not exist, or deletion of a row that is still referred to."""


class NotOwner(TransactionError):
    """An `assert` named a lock that this connection does not hold."""


class PermissionDenied(TransactionError):
    """The server's role-based access control denied the operation."""


class NotAllowed(TransactionError):
    """The server does not accept writes (a backup, or a read-only remote)."""


class DuplicateUuid(TransactionError):
    """An `insert` named the UUID of a row that exists: an earlier attempt has probably succeeded."""


class Aborted(TransactionError):
    """The transaction contains an `abort` operation."""


class Canceled(TransactionError):
    """The server dropped the request without executing it, after a cancel or a conversion of the database."""


_BY_TAG: dict[str, type[TransactionError]] = {
    "timed out": WaitFailed,
    "constraint violation": ConstraintViolation,
    "referential integrity violation": ReferentialIntegrityViolation,
    "not owner": NotOwner,
    "permission error": PermissionDenied,
    "not allowed": NotAllowed,
    "duplicate uuid": DuplicateUuid,
    "aborted": Aborted,
    "canceled": Canceled,
}


def transaction_error(
    error: object, *, operation_index: int | None = None, operation: Mapping[str, Any] | None = None
) -> TransactionError:
    """Return the typed exception for a server's `<error>`, which is an object (RFC 7047 section 3.1) or a string."""
    if isinstance(error, Mapping):
        tag, details = str(error.get("error", "unknown error")), str(error.get("details", ""))
    else:
        tag, details = str(error), ""
    cls = _BY_TAG.get(tag, TransactionError)
    return cls(tag, details, operation_index=operation_index, operation=operation)
