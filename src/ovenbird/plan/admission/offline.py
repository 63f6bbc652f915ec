"""Checks manifests without a cluster, with the admission that the cluster would run. Pure."""

from collections.abc import Sequence

from ovenbird.model.errors import Problem
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Cluster
from ovenbird.plan.admission.admit import AdmissionContext, admit
from ovenbird.plan.capabilities import NB_SCHEMAS, Capabilities
from ovenbird.plan.objects.inventory import Inventory


def validate(documents: Sequence[Document]) -> tuple[Problem, ...]:
    """Return warnings, or raise UserError for what no cluster would accept."""
    settings = next((each.spec for each in documents if isinstance(each.spec, Cluster)), Cluster())
    around = AdmissionContext(capabilities=Capabilities(NB_SCHEMAS[max(NB_SCHEMAS)]), is_offline=True)
    mtu = settings.underlay_mtu
    return admit(Inventory(), documents, physnets=frozenset(), underlay_mtu=mtu, revision=1, around=around).warnings
