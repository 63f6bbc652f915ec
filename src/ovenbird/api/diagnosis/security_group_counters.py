"""Packet counters of security group rules, summed over the switches of all hosts.

OVN translates each rule into logical flows in SB. The cookie of an OpenFlow flow is the first 32 bits of its logical
flow's UUID. Counts are not stored: a flow that is reinstalled starts at 0.
"""

import asyncio
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from starlette.requests import Request

from ovenbird.api.diagnosis.schemas import RuleCounters
from ovenbird.api.http.boundary import NOT_FOUND
from ovenbird.api.objects.objects import similar_name_hint
from ovenbird.api.operations.host_requests import RequestKind, request_from_hosts, running_request
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import current_requester
from ovenbird.model.errors import Unavailable, UserError
from ovenbird.model.objects.kinds import Key, SecurityGroup
from ovenbird.model.records.marks import FLOW_COUNTS_MARK
from ovenbird.model.records.requests import FlowCountReport, FlowCountRequest
from ovenbird.ovsdb import OvsdbError, Transaction
from ovenbird.ovsdb.transaction import Result
from ovenbird.plan.northbound.load_balancers import hairpin_rules_by_acl
from ovenbird.plan.northbound.security_groups import rules_by_acl
from ovenbird.plan.trace.rules import describe_rules
from ovenbird.process.background import READING

READY_S = 4.0
READ_S = 3.0
RESPONSE_TIMEOUT_S = 4.0
"""How long to wait for the hosts, which need half a second."""
QUEUE_TIMEOUT_S = 2 * RESPONSE_TIMEOUT_S
"""How long a request waits for earlier ones to finish."""
CALL_S = READY_S + READ_S + QUEUE_TIMEOUT_S + RESPONSE_TIMEOUT_S + 10
STAGES = ("ls_in_acl", "ls_out_acl", "ls_in_acl_eval", "ls_out_acl_eval")
"""The SB pipeline stages that hold ACLs, as named in OVN 23.03 and in newer versions."""


class RuleCounts:
    """Collects rule counters from the hosts."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._lock = asyncio.Lock()

    async def counts(self, request: Request) -> RuleCounters:
        """Return the packets that each rule of a security group has allowed or dropped since it was installed."""
        key = Key("SecurityGroup", request.path_params["name"])
        store = self._service.store
        await store.ready(READY_S)
        declared = store.inventory.get(key)
        if declared is None or not isinstance(declared.spec, SecurityGroup):
            hint = similar_name_hint(store.inventory.of_kind(key.kind), key)
            raise UserError(f"{key} does not exist", code=NOT_FOUND, subject=str(key), hint=hint)
        cookies = await self._cookies(
            rules_by_acl(declared, declared.spec, store.inventory) | hairpin_rules_by_acl(key, store.inventory)
        )
        current_requester.set(None)  # a read is not logged as a user's change
        away = self._service.gateways.unreachable()
        hosts = sorted(self._service.sb.chassis().keys() - away.keys())
        async with self._lock:
            reports = await self._collect_counts(cookies, hosts) if cookies else {}
        failed = {host: (each.trouble if each else "did not respond") for host, each in reports.items()}
        totals = _totals(reports)
        return {
            "rules": [
                {"rule": rule, "text": text, "packets": totals[rule][0], "bytes": totals[rule][1]}
                for rule, text in describe_rules(declared.spec)
            ],
            "not_counted": {host: why for host, why in sorted({**away, **failed}.items()) if why},
        }

    async def _cookies(self, rules: Mapping[str, str]) -> dict[str, tuple[int, ...]]:
        """Return the cookies of each rule's flows, using the `stage-hint` of the logical flows in SB."""
        txn = Transaction()
        for stage in STAGES:
            where = [("external_ids", "includes", {"stage-name": stage})]
            txn.select("Logical_Flow", where=where, columns=["external_ids"])
        try:
            result = await self._service.sb.client.transact(txn, timeout_s=READ_S)
        except OvsdbError as error:
            raise Unavailable(f"SB: {error}", code="no_southbound", hint="see `ovenbird status`") from None
        return await READING.run(_cookies_by_rule, result, rules)

    async def _collect_counts(
        self, cookies: Mapping[str, tuple[int, ...]], hosts: list[str]
    ) -> Mapping[str, FlowCountReport | None]:
        """Request the counters from the hosts, after briefly waiting for a request from another central host."""
        store = self._service.store
        with suppress(TimeoutError):
            await store.wait_for(lambda: running_request(store, COUNT_REQUEST) is None, timeout_s=QUEUE_TIMEOUT_S)
        order = partial(FlowCountRequest, cookies=cookies)
        return await request_from_hosts(
            store, COUNT_REQUEST, order, hosts, lambda facts: facts.flow_counts, timeout_s=RESPONSE_TIMEOUT_S
        )


COUNT_REQUEST = RequestKind(
    mark=FLOW_COUNTS_MARK,
    started_text="requested security group counters from the hosts",
    finished_text="collected security group counters",
    busy_message="another request for security group counters is running",
)


def _cookies_by_rule(flows: Result, rules: Mapping[str, str]) -> dict[str, tuple[int, ...]]:
    by_hint = {acl[:8]: rule for acl, rule in rules.items()}
    found = defaultdict[str, list[int]](list)
    for number in range(len(STAGES)):
        for row in flows.rows(number):
            if rule := by_hint.get(row["external_ids"].get("stage-hint", "")):
                found[rule].append(int(row.uuid[:8], 16))
    return {rule: tuple(sorted(cookies)) for rule, cookies in found.items()}


def _totals(reports: Mapping[str, FlowCountReport | None]) -> defaultdict[str, tuple[int, int]]:
    """Return each rule's packets and bytes, summed over all hosts."""
    found = defaultdict[str, tuple[int, int]](lambda: (0, 0))
    for report in reports.values():
        for rule, counted in (report.counts if report else {}).items():
            if len(counted) == 2:
                found[rule] = (found[rule][0] + counted[0], found[rule][1] + counted[1])
    return found
