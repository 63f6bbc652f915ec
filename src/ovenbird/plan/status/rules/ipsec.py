"""Health rules for encrypted tunnels. Pure.

| rule | triggers when | status |
|---|---|---|
| tunnel.no_keys | two hosts that are up have no keys for their tunnel, and may not use plaintext | degraded |
| host.ipsec | a host cannot negotiate, or cannot replace the keys that it has for a peer that is up | degraded |
| host.ipsec_offload | a host's NIC may send and accept tunnel packets without encryption | degraded |
| host.ipsec_stage | the cluster is between two stages without an operation | degraded |
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from ovenbird.model.cluster import IKE_PORT, IpsecStage
from ovenbird.model.problems import first_few
from ovenbird.model.reports.facts import HostFacts
from ovenbird.plan.ipsec.negotiation import NO_ANSWER, REJECTED
from ovenbird.plan.ipsec.stages import OFFLOAD, OFFLOAD_HINT
from ovenbird.plan.status.observation import Snapshot
from ovenbird.plan.status.reason import Reason, Remedy, degraded
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.tunnels import Pair, by_host

_LOG = "run `journalctl -u ovenbird-charon`, and see `ovenbird docs OvenbirdNoTunnelKeys`"
_HINTS = {
    NO_ANSWER: f"Allow UDP port {IKE_PORT} and ESP in both directions between the hosts' tunnel endpoints",
    REJECTED: f"Check the hosts' clocks and `ovenbird cert list`; on both hosts, {_LOG}",
}


def pairs_without_keys(reporting: Mapping[str, HostFacts]) -> dict[Pair, str]:
    """Return the pairs of hosts whose tunnel drops everything for lack of keys, and why."""
    reports = {host: facts.ipsec for host, facts in sorted(reporting.items()) if facts.ipsec is not None}
    pairs: dict[Pair, str] = {}
    for host, report in reports.items():
        for peer, why in report.without_keys.items():
            if peer not in reporting or report.stage == IpsecStage.KEYS.value:
                continue
            pair = min(host, peer), max(host, peer)
            troubles = [f"on {end}, {reports[end].trouble}" for end in pair if end in reports and reports[end].trouble]
            if pairs.get(pair, NO_ANSWER) == NO_ANSWER:  # the other end may know more
                pairs[pair] = troubles[0] if troubles else why
    return pairs


def keyless_pairs(snapshot: Snapshot) -> dict[Pair, str]:
    """Return `pairs_without_keys` for a snapshot."""
    return pairs_without_keys({host: report.facts for host, report in snapshot.reports.items()})


def no_keys(host: str, peers: Sequence[str], why: str) -> Reason:
    """Return the reason for one host's tunnels without keys."""
    concerned = sorted((host, *peers)) if len(peers) == 1 else [host]
    message = f"{host} has no IPsec keys with {first_few(peers)}, so no traffic passes between them: {why}"
    return degraded(Rule.TUNNEL_NO_KEYS, "-".join(concerned), message, _remedy(" and ".join(concerned), why)).on(
        *concerned
    )


def no_keys_reasons(keyless: Mapping[Pair, str]) -> Iterator[Reason]:
    """Group the pairs without keys by their cause and their common host."""
    pairs_by_cause = defaultdict(list)
    for pair, why in keyless.items():
        pairs_by_cause[why].append(pair)
    for why, pairs in pairs_by_cause.items():
        yield from (no_keys(host, peers, why) for host, peers in by_host(pairs))


def ipsec_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the keys and the stage."""
    yield from no_keys_reasons(keyless_pairs(snapshot))
    yield from _negotiation(snapshot)
    for host, report in sorted(snapshot.reports.items()) if snapshot.ipsec is not IpsecStage.OFF else ():
        if report.facts.is_offloaded:
            message = f"the tunnels of {host} may carry plaintext: {OFFLOAD}"
            yield degraded(Rule.HOST_IPSEC_OFFLOAD, host, message, Remedy(f"On {host}, {OFFLOAD_HINT}"))
    if snapshot.ipsec in (IpsecStage.KEYS, IpsecStage.SENDING) and not snapshot.is_switching_ipsec:
        message = f"the encryption of tunnels was left in the stage {snapshot.ipsec.value}, which accepts plaintext"
        remedy = Remedy("Run `ovenbird ipsec enable` or `ovenbird ipsec disable`")
        yield degraded(Rule.HOST_IPSEC_STAGE, snapshot.cluster, message, remedy)


def not_renewed(snapshot: Snapshot) -> dict[tuple[str, str], str]:
    """Return each host that cannot replace its keys with a peer that is up, with that peer and the cause."""
    reports = {host: report.facts.ipsec for host, report in snapshot.reports.items() if report.facts.ipsec is not None}
    return {
        (host, peer): why
        for host, report in sorted(reports.items())
        for peer, why in report.not_renewed.items()
        if peer in reports
    }


def _negotiation(snapshot: Snapshot) -> Iterator[Reason]:
    reports = {host: report.facts.ipsec for host, report in snapshot.reports.items() if report.facts.ipsec is not None}
    for host, report in sorted(reports.items()):
        if report.trouble:
            message = f"{host} cannot negotiate IPsec keys: {report.trouble}"
            yield degraded(Rule.HOST_IPSEC, host, message, _remedy(host, report.trouble))
        elif peers := [peer for peer in report.not_renewed if peer in reports and not reports[peer].trouble]:
            why = report.not_renewed[peers[0]]
            message = f"{host} cannot replace its IPsec keys with {first_few(peers)}, which expire within a day: {why}"
            yield degraded(Rule.HOST_IPSEC, host, message, _remedy(host, why)).explained_by(*peers)


def _remedy(place: str, why: str) -> Remedy:
    return Remedy(_HINTS.get(why, f"On {place}, {_LOG}"))
