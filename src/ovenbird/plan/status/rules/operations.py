"""The health rule for multi-step operations. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ovenbird.model.cluster import Cluster
from ovenbird.model.records.operations import Kind, read_operations
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.plan.operations.ca_rotation import ca_rotation, is_unfinished
from ovenbird.plan.operations.conversion import TO_RESTORE, unrecorded_conversion, without_central_role
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.reason import Reason, Remedy, degraded


def operation_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Report the operations that are stuck, because they block others and may have left hosts out of service."""
    for operation, why in snapshot.stuck_operations:
        hint = f"Remove the cause and it continues automatically, or run `ovenbird operation abort {operation.id}`"
        yield degraded("operation.stuck", operation.id, f"the {operation.title} is stuck: {why}", Remedy(hint))


def unfinished_warnings(
    cluster: Cluster, marks: Mapping[str, str], certificates: Mapping[str, CertificateReport]
) -> Iterator[str]:
    """Yield a warning for each intermediate state that no operation is working on, with the command that ends it.

    They remain after `ovenbird operation abort --force`, or while an older version runs the steps without a record.
    """
    operations = read_operations(marks)
    running = {each.kind for each in operations if each.is_open}
    if Kind.ROTATE_CA not in running and (warning := rotation_warning(cluster, marks, certificates)):
        yield warning
    if Kind.ENCRYPT not in running and cluster.unencrypted:
        yield "the migration to TLS is incomplete; run `ovenbird cert encrypt` on a central host"
    if Kind.CONVERT in running:
        return
    latest = next((each for each in reversed(operations) if each.kind is Kind.CONVERT), None)
    if (old := unrecorded_conversion(marks)) is not None:
        command = f"ovenbird db convert {old.to}" + (f" --address {old.address}" if old.address else "")
        yield f"the conversion to {old.to} is incomplete; run `{command}` on {old.at}"
    elif latest is not None and (hosts := without_central_role(cluster, latest.result.get(TO_RESTORE, ()))):
        yield (
            f"the database conversion (operation {latest.id}) has left {', '.join(hosts)} without the role central; "
            "give it back with `ovenbird apply`"
        )


def rotation_warning(cluster: Cluster, marks: Mapping[str, str], certificates: Mapping[str, CertificateReport]) -> str:
    """Return how to finish a CA rotation that has left two CAs trusted; "" if there is none."""
    mark = ca_rotation(marks)
    if mark is None or not is_unfinished(mark, certificates):
        return ""
    where = mark.at if any(host.name == mark.at for host in cluster.centrals) else "a central host"
    return f"a CA rotation is incomplete, and two CAs are trusted; run `ovenbird cert rotate-ca` on {where}"
