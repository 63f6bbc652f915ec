"""Remote access for users: one row per user, with the hash of the login token's secret."""

from ovenbird.controller.store.event_log import ChangeSummary
from ovenbird.controller.store.records import AccessRecord, access_row
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.input.explain import did_you_mean
from ovenbird.ovsdb import Transaction
from ovenbird.plan.objects.rows import row_uuid

TABLE = "Access"


def grant(state: DeclaredState, access: AccessRecord) -> Proposal[None]:
    """Propose to grant a user access. This invalidates the user's previous login token."""
    uuid, before = row_uuid(TABLE, access.name), state.access.get(access.name)
    if before is not None and before.sets and not access.sets:  # a renewal must not make an administrator by mistake
        raise Refused(
            f"{access.name} is limited to sets, and the new token would not be; nothing was changed",
            code="was_limited",
            subject=access.name,
            hint=f"add --sets {','.join(sorted(before.sets))}, or run `ovenbird access remove {access.name}` first",
        )
    txn = Transaction(f"grant access to {access.name}")
    if before is None:
        txn.wait(TABLE, where=[("_uuid", "==", uuid)])
        txn.insert(TABLE, access_row(access), uuid=uuid)
    else:
        txn.wait_exists(TABLE, uuid=uuid, where=[("secret", "==", before.secret)])
        txn.update(TABLE, access_row(access), uuid=uuid)
    limit = f" for the sets {', '.join(sorted(access.sets))}" if access.sets else ""
    summary = ChangeSummary(text=f"granted {access.name} access with the role {access.role}{limit}")
    return Proposal(None, txn, lambda: state.access.get(access.name) == access, rows=1, summary=summary)


def revoke(state: DeclaredState, name: str) -> Proposal[None]:
    """Propose to revoke a user's access. Raises UserError `not_found`."""
    if name not in state.access:
        hint = did_you_mean(name, state.access) or "`ovenbird access list` shows the users that have access"
        raise UserError(f"{name} has no access to revoke", code="not_found", subject=name, hint=hint)
    txn = Transaction(f"revoke access of {name}")
    txn.delete(TABLE, uuid=row_uuid(TABLE, name))
    return Proposal(
        None, txn, lambda: name not in state.access, rows=1, summary=ChangeSummary(text=f"revoked the access of {name}")
    )
