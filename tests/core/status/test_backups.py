"""The status shows the latest backup of the whole cluster."""

from ovenbird.model.reports.facts import BackupReport
from ovenbird.plan.status.backups import BackupOnHost, cluster_backups

REPORTS = {"c1": BackupReport(made_s=20), "c2": BackupReport(made_s=30, exported_s=10), "c3": BackupReport()}


def test_latest_backup_may_be_on_another_host():
    assert cluster_backups(REPORTS, REPORTS.keys(), 40).latest == BackupOnHost(host="c2", made_s=30)


def test_only_the_copy_of_a_lost_host_counts():
    backups = cluster_backups(REPORTS, {"c1", "c3"}, 40)
    assert backups.latest == BackupOnHost(host="c1", made_s=20)
    assert backups.off_site == BackupOnHost(host="c2", made_s=10)


def test_backup_of_a_host_whose_clock_is_ahead_is_not_the_latest():
    reports = {**REPORTS, "c3": BackupReport(made_s=86_400, exported_s=86_400)}
    backups = cluster_backups(reports, reports.keys(), 40)
    assert (backups.latest.host, backups.off_site.host) == ("c2", "c2")
