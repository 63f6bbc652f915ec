"""What `test_metrics.py` shares with other tests."""

from dataclasses import replace

from prometheus_client.parser import text_string_to_metric_families

from ovenbird.api.monitoring.local_stats import LocalStats
from ovenbird.api.monitoring.metrics import CentralCollector, render_metrics
from ovenbird.model.reports.facts import BackupReport
from ovenbird.plan.status.assessment import evaluate_health
from ovenbird.plan.status.observation import Snapshot

OWN = LocalStats(
    name="c1",
    file_bytes={"nb": 1000},
    free_bytes={"nb": 5_000_000},
    backups=BackupReport(made_s=999_000),
    expiry_s={"ca": 2e9, "host": 1.9e9},
)


def seen_of(snapshot: Snapshot) -> CentralCollector:
    return CentralCollector(
        snapshot=snapshot,
        health=evaluate_health(snapshot),
        own=OWN,
        failovers={},
        outage_ms={"failover": 1500},
        versions={"n1": {"ovenbird": "0.1.0"}},
        paused=False,
    )


def read(snapshot: Snapshot, **changes) -> dict[str, float]:
    """Return every sample as Prometheus parses it, keyed by `name{label values}`."""
    seen = seen_of(snapshot)
    families = text_string_to_metric_families(render_metrics(replace(seen, **changes)).decode())
    return {
        f"{sample.name}{{{','.join(sample.labels.values())}}}": sample.value
        for family in families
        for sample in family.samples
    }
