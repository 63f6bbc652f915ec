"""`ovenbird drill run --live` and `drill heal --live`: safe drills on this host's cluster."""

import asyncio
import random
from pathlib import Path
lazy from collections.abc import Sequence

import click

from ovenbird.cli.shell.output import say
from ovenbird.cli.shell.servers import Servers
from ovenbird.model.errors import UserError
lazy from ovenbird.client.client import Client
lazy from ovenbird_lab.drill.catalogue.all import DRILLS, select_drills
lazy from ovenbird_lab.drill.catalogue.script import Drill
lazy from ovenbird_lab.drill.judge.judge import judge
lazy from ovenbird_lab.drill.live import guard
lazy from ovenbird_lab.drill.live import streams as found
lazy from ovenbird_lab.drill.live.host import LiveHost
lazy from ovenbird_lab.drill.live.run import make_fault, run
lazy from ovenbird_lab.drill.load.load import Stream
lazy from ovenbird_lab.drill.report.report import folder_name, write_report
lazy from ovenbird_lab.drill.run.suite import Finished


def run_live(
    names: Sequence[str], *, streams: Sequence[str], gateway: str, seed: int | None, repeat: int, reports: Path
) -> list[Finished]:
    """Run safe drills on this cluster and return the runs. Nothing runs unless every selected drill is safe."""
    servers = click.get_current_context().find_object(Servers) or Servers()
    if servers.lab:
        raise UserError(
            "--live selects this host's cluster and cannot be combined with --lab", hint="use only one of them"
        )
    client, host = servers.client(), LiveHost(servers.sockets())
    wanted = [drill for drill in DRILLS if drill.is_safe_live] if "all" in names else list(select_drills(names))
    for drill in wanted:
        make_fault(drill, host, client, gateway)
    for name in guard.undrain_recorded(host.sockets):
        say(f"healed a fault left by an earlier run: drain of {name}")
    flows = [found.parse(text, host.name) for text in streams] or found.discover(client, host.name)
    say(f"from this host ({host.name}): {', '.join(f'{one.workload or found.HOST} to {one.target}' for one in flows)}")
    return [
        _run_once(host, drill, flows, gateway, random.randrange(2**31) if seed is None else seed, reports)
        for drill in wanted
        for _ in range(repeat)
    ]


def _run_once(
    host: LiveHost, drill: Drill, flows: Sequence[Stream], gateway: str, seed: int, reports: Path
) -> Finished:

    say(f"{drill.name}: seed {seed}")
    api = Client(host.sockets)
    going = run(host, api, drill, flows, gateway=gateway, seed=seed, progress=lambda what: say(f"  {what}"))
    record = asyncio.run(going)
    verdict = judge(record, drill.for_record(record).expect)
    folder = reports / folder_name(record.meta)
    logs = {f"{host.name}/{daemon}": path for daemon, path in host.logs().items()}
    judged = write_report(folder, record, drill, verdict, logs=logs)
    say(f"  {drill.name}: {verdict.outcome.value}")
    return Finished(drill=drill, record=record, judged=judged, folder=folder)


def heal_live() -> None:
    """Undrain the gateways that an interrupted live drill left drained."""
    servers = click.get_current_context().find_object(Servers) or Servers()
    healed = guard.undrain_recorded(servers.sockets())
    say("\n".join(f"healed: drain of {name}" for name in healed) or "there is nothing to heal")
