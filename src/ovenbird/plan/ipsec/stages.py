"""Decides whether a cluster can encrypt its tunnels, and when it may enter the next stage. Pure.

Hosts in adjacent stages can exchange packets, so the cluster moves one stage at a time, once all hosts have followed.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from ovenbird.model.cluster import ESP_OVERHEAD_BYTES, IKE_PORT, Cluster, IpsecStage
from ovenbird.model.errors import Problem, Refused
from ovenbird.model.objects.kinds import Cluster as Settings
from ovenbird.model.problems import first_few
from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.ipsec import IpsecCheckReport, IpsecReport
from ovenbird.plan.objects.change import Change
from ovenbird.plan.operations.progress import Finished, Waiting

_ORDER = tuple(IpsecStage)
OUTCOMES = {IpsecStage.ON: "the tunnels are encrypted", IpsecStage.OFF: "the tunnels are not encrypted"}
STEP_TEXTS = {
    (IpsecStage.OFF, IpsecStage.KEYS): "start strongSwan, and negotiate keys between all hosts",
    (IpsecStage.KEYS, IpsecStage.SENDING): "send tunnel packets with encryption",
    (IpsecStage.SENDING, IpsecStage.ON): "drop tunnel packets that arrive without encryption",
    (IpsecStage.ON, IpsecStage.SENDING): "accept tunnel packets that arrive without encryption",
    (IpsecStage.SENDING, IpsecStage.KEYS): "send tunnel packets without encryption",
    (IpsecStage.KEYS, IpsecStage.OFF): "stop strongSwan, and delete the keys",
}
USERSPACE = "the userspace datapath bypasses the kernel's IPsec"
USERSPACE_HINT = "use a kernel with the openvswitch module and `datapath: auto`, then reboot the host"
OFFLOAD = "hardware offload of Open vSwitch bypasses the kernel's IPsec"
OFFLOAD_HINT = "run `ovs-vsctl remove Open_vSwitch . other_config hw-offload`, then reboot the host"


def _toward(stage: IpsecStage, target: IpsecStage) -> IpsecStage:
    return _ORDER[_ORDER.index(stage) + (1 if target is IpsecStage.ON else -1)]


def remaining_steps(stage: IpsecStage, target: IpsecStage) -> Iterator[str]:
    """Yield the steps from a stage to ON or OFF."""
    while stage is not target:
        following = _toward(stage, target)
        yield STEP_TEXTS[stage, following]
        stage = following


def next_step(
    stage: IpsecStage, target: IpsecStage, chassis: Mapping[str, HostFacts | None]
) -> IpsecStage | Waiting | Finished:
    """Return the stage to enter now. `chassis` has None for a host that is not reporting."""
    obstacles = {name: _obstacle(facts, stage, target) for name, facts in sorted(chassis.items())}
    if behind := [f"{name} ({why})" for name, why in obstacles.items() if why]:
        return Waiting(f"waiting for {first_few(behind)}")
    return Finished(OUTCOMES[target]) if stage is target else _toward(stage, target)


def _obstacle(facts: HostFacts | None, stage: IpsecStage, target: IpsecStage) -> str:
    if facts is None or facts.datapath is None:
        return "not reporting"
    report = facts.ipsec or IpsecReport(stage=IpsecStage.OFF.value)
    if target is IpsecStage.OFF:  # a host that cannot follow must not keep the others from returning to plaintext
        return "" if report.stage in ("", stage.value) else "applying the step"
    if report.stage != stage.value:
        return report.trouble or "applying the step"
    for peer, why in {**report.without_keys, **report.not_renewed}.items():
        return f"no keys with {peer}: {why}"
    return report.trouble or ("negotiating keys" if report.peers_with_keys < report.peers else "")


def check_same_stage(changes: Iterable[Change]) -> None:
    """Raise Refused if a manifest sets another stage, or turns encryption off by omitting the field."""
    for change in changes:
        old, new = change.old and change.old.spec, change.new and change.new.spec
        if isinstance(old, Settings) and isinstance(new, Settings) and old.ipsec != new.ipsec:
            raise Refused(
                f"a manifest cannot change 'ipsec' from {old.ipsec} to {new.ipsec}; nothing was changed",
                subject=str(change.key),
                hint=f'write `ipsec: "{old.ipsec}"`, or first run `ovenbird ipsec enable` or `ovenbird ipsec disable`',
            )


def cluster_problems(
    cluster: Cluster, chassis: Mapping[str, HostFacts | None], in_southbound: Collection[str]
) -> Iterator[Problem]:
    """Yield what the configuration and the host reports say against encryption."""
    if not cluster.tls or cluster.unencrypted:
        yield Problem(message="the cluster does not use TLS on all hosts", hint="run `ovenbird cert encrypt` first")
    elif not cluster.declared:
        hint = "see `ovenbird docs cluster-file#move-to-declared-hosts`"
        yield Problem(message="a cluster file's certificates may not identify the hosts", hint=hint)
    if strangers := sorted(set(in_southbound) - chassis.keys()):
        message = f"these chassis are not hosts of the cluster, and would be cut off: {first_few(strangers)}"
        yield Problem(message=message, hint="join them with `ovenbird join --adopt`, or delete them from SB")
    reports = {name: facts for name, facts in sorted(chassis.items()) if facts is not None}
    if userspace := [name for name, facts in reports.items() if "netdev" in (facts.datapath, cluster.datapath)]:
        yield Problem(message=f"{USERSPACE} on {first_few(userspace)}", hint=USERSPACE_HINT)
    if offloaded := [name for name, facts in reports.items() if facts.is_offloaded]:
        yield Problem(message=f"{OFFLOAD} on {first_few(offloaded)}", hint=OFFLOAD_HINT)
    needed = cluster.underlay_mtu + ESP_OVERHEAD_BYTES
    mtus = {name: facts.tunnels.interface_mtu for name, facts in reports.items() if facts.tunnels is not None}
    if narrow := {name: mtu for name, mtu in mtus.items() if 0 < mtu < needed}:
        smallest = min(narrow.values())
        yield Problem(
            message=f"the underlay MTU of {first_few([*narrow])} has no room for the {ESP_OVERHEAD_BYTES} bytes of ESP",
            hint=(
                f"raise it from {smallest} to {needed} on the hosts and switches, or set the Cluster's underlay_mtu to "
                f"{smallest - ESP_OVERHEAD_BYTES} and let the guests follow: `ovenbird docs encrypt-tunnels#mtu`"
            ),
        )


def check_problems(reports: Mapping[str, IpsecCheckReport | None], packet_bytes: int) -> Iterator[Problem]:
    """Yield what the hosts' own checks have found. A host with trouble has sent no probes."""
    troubles = {name: report.trouble if report else "its agent does not respond" for name, report in reports.items()}
    firewall = "allow it between all tunnel endpoints: `ovenbird docs encrypt-tunnels#firewall`"
    for name, report in sorted(reports.items()):
        if report is None or report.trouble:
            yield Problem(message=troubles[name], kind="Host", name=name)
            continue
        for senders, what, hint in (
            (report.no_ike, f"UDP port {IKE_PORT} (IKE)", firewall),
            (report.no_esp, "ESP (IP protocol 50)", firewall),
            (report.only_small_esp, f"ESP of {packet_bytes} bytes", "raise the MTU of the switches between them"),
        ):
            if blocked := [sender for sender in senders if not troubles.get(sender)]:
                yield Problem(message=f"{what} is blocked from {first_few(blocked)}", kind="Host", name=name, hint=hint)
