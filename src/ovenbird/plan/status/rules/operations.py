"""The health rule for multi-step operations. Pure."""

from collections.abc import Iterator, Mapping

from ovenbird.model.cluster import Cluster
from ovenbird.model.records.operations import Kind, read_operations
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.plan.operations.ca_rotation import ca_rotation, is_unfinished
from ovenbird.plan.operations.conversion import TO_RESTORE, without_central_role
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.reason import Reason, Remedy, StatusFinding, degraded, warning
from ovenbird.plan.status.rule import Rule


def operation_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Report the operations that are stuck, because they block others and may have left hosts out of service."""
    for operation, why in snapshot.stuck_operations:
        command = f"ovenbird operation abort {operation.id}"
        remedy = Remedy.ending_in("Remove the cause and it continues automatically, or run", command)
        yield degraded(Rule.OPERATION_STUCK, operation.id, f"the {operation.title} is stuck: {why}", remedy)


def unfinished_warnings(
    cluster: Cluster, marks: Mapping[str, str], certificates: Mapping[str, CertificateReport]
) -> Iterator[StatusFinding]:
    """Yield a warning for each intermediate state that no operation is working on, with the command that ends it.

    They remain after `ovenbird operation abort --force`.
    """
    operations = read_operations(marks)
    running = {each.kind for each in operations if each.is_open}
    if Kind.ROTATE_CA not in running and (rotation := rotation_warning(cluster, marks, certificates)):
        yield rotation
    if Kind.ENCRYPT not in running and cluster.unencrypted:
        command = "ovenbird cert encrypt"
        remedy = Remedy(f"run `{command}` on a central host", command)
        yield warning("operation.tls_incomplete", cluster.name, "the migration to TLS is incomplete", remedy)
    if Kind.CONVERT in running:
        return
    latest = next((each for each in reversed(operations) if each.kind is Kind.CONVERT), None)
    if latest is not None and (hosts := without_central_role(cluster, latest.result.get(TO_RESTORE, ()))):
        message = (
            f"the database conversion (operation {latest.id}) has left {', '.join(hosts)} without the role central"
        )
        yield warning("operation.role_missing", latest.id, message, Remedy("give it back with `ovenbird apply`"))


def rotation_warning(
    cluster: Cluster, marks: Mapping[str, str], certificates: Mapping[str, CertificateReport]
) -> StatusFinding | None:
    """Return how to finish a CA rotation that has left two CAs trusted, if there is one."""
    mark = ca_rotation(marks)
    if mark is None or not is_unfinished(mark, certificates):
        return None
    host = mark.at if any(central.name == mark.at for central in cluster.centrals) else ""
    command = "ovenbird cert rotate-ca"
    remedy = Remedy(f"run `{command}` on {host or 'a central host'}", command, host)
    message = "a CA rotation is incomplete, and two CAs are trusted"
    return warning("operation.rotation_incomplete", cluster.name, message, remedy)
