"""Parsing the output of crm_mon 2.1.5."""

import pytest

from ovenbird.plan.pacemaker.report import FailedFencing, Failure, read_missing_votes, read_report

ANSWER = """<pacemaker-result api-version="2.25" request="crm_mon -1 --output-as=xml">
  <summary>
    <stack type="corosync"/>
    <current_dc present="true" version="2.1.5-a3f44794f94" name="h2" id="2" with_quorum="true" mixed_version="false"/>
    <cluster_options stonith-enabled="true" symmetric-cluster="true" no-quorum-policy="stop" maintenance-mode="false"/>
  </summary>
  <nodes>
    <node name="h1" id="1" online="false" standby="false" maintenance="false" pending="false" unclean="true"/>
    <node name="h2" id="2" online="true" standby="true" maintenance="false" pending="false" unclean="false"/>
  </nodes>
  <resources>
    <clone id="ovenbird-databases-clone" multi_state="true" unique="false" managed="true" disabled="false">
      <resource id="ovenbird-databases" role="Promoted" active="true" nodes_running_on="1">
        <node name="h2" id="2" cached="true"/>
      </resource>
      <resource id="ovenbird-databases" role="Stopped" active="false" nodes_running_on="0"/>
    </clone>
    <resource id="ovenbird-address" resource_agent="ocf:heartbeat:IPaddr2" role="Started" active="true">
      <node name="h2" id="2" cached="true"/>
    </resource>
    <resource id="fence-h1" resource_agent="stonith:fence_ipmilan" role="Stopped" active="false"/>
    <resource id="fence-h2" resource_agent="stonith:fence_ipmilan" role="Started" active="true"/>
  </resources>
  <fence_history status="0">
    <fence_event status="failed" exit-reason="No route to host" action="reboot" target="h1" client="controld"
      origin="h2" completed="2026-12-21 23:00:32Z"/>
  </fence_history>
  <failures>
    <failure op_key="ovenbird-databases_monitor_5000" node="h1" exitstatus="error" exitreason="no answer" exitcode="1"/>
    <failure op_key="ovenbird-databases_start_0" node="h1" exitstatus="not installed" exitreason="" exitcode="5"/>
  </failures>
  <status code="0" message="OK"/>
</pacemaker-result>"""


def test_active_host_and_failures_are_parsed():
    report = read_report(ANSWER)
    assert (report.online, report.offline, report.unclean, report.standby) == (("h2",), ("h1",), ("h1",), ("h2",))
    assert (report.promoted, report.address_at) == (("h2",), "h2")
    assert report.has_quorum
    assert report.is_fencing
    assert report.idle_fences == ("fence-h1",)
    assert not report.in_maintenance
    assert report.failed_fencing == FailedFencing(
        host="h1", completed="2026-12-21 23:00:32Z", reason="No route to host"
    )
    assert report.failures == (
        Failure(what="ovenbird-databases_monitor_5000", host="h1", reason="no answer"),
        Failure(what="ovenbird-databases_start_0", host="h1", reason="not installed"),
    )


def test_later_successful_fencing_clears_the_failure():
    later = '<fence_event status="success" action="reboot" target="h1" completed="2026-12-21 23:05:00Z"/><fence_event'
    assert not read_report(ANSWER.replace("<fence_event", later, 1)).failed_fencing


def test_pending_fencing_attempt_does_not_hide_the_last_failure():
    again = '<fence_event status="pending" action="reboot" target="h1"/><fence_event'
    assert read_report(ANSWER.replace("<fence_event", again, 1)).failed_fencing


def test_no_dc_means_no_quorum_and_invalid_output_is_rejected():
    start = ANSWER.index("<current_dc")
    alone = ANSWER[:start] + '<current_dc present="false"/>' + ANSWER[ANSWER.index("/>", start) + 2 :]
    assert not read_report(alone).has_quorum
    for text in ("", "crm_mon: Error: cluster is not available", "<pacemaker-result/>"):
        with pytest.raises(ValueError, match="invalid crm_mon output"):
            read_report(text)


def test_missing_votes_are_counted() -> None:
    output = "Votequorum information\n----\nExpected votes:   3\nHighest expected: 3\nTotal votes:      2\nQuorum:  2\n"
    assert read_missing_votes(output) == 1
    assert read_missing_votes("Cannot initialize CMAP service") == 0
