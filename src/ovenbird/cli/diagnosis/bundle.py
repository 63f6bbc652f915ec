"""`ovenbird bundle`."""

import io
import json
import os
import tarfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
lazy import asyncio
lazy import shutil

import click

from ovenbird.cli.shell import labs
from ovenbird.cli.shell.output import emit, output_option, say
from ovenbird.cli.shell.servers import Servers
from ovenbird.process.atomic_file import move_into_place
lazy from ovenbird import __version__
lazy from ovenbird.agent.identity import node_name
lazy from ovenbird.cli.diagnosis.bundle_contents import CollectedPart, collect_parts
lazy from ovenbird.model.errors import UserError
lazy from ovenbird.model.layout import Layout
lazy from ovenbird.model.redaction import redacted, secrets_in
lazy from ovenbird.process.system.keys import local_secrets

FORMAT = 1
NODE_TIMEOUT_S = 900.0
"""Longer than the time limits of a bundle's parts together."""


@click.command(epilog="Example: ovenbird bundle /tmp/support.tar.gz")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False), required=False)
@click.option("--root", type=click.Path(path_type=Path), default=Path("/"), hidden=True)
@output_option
@click.pass_obj
def bundle(servers: Servers, file: Path | None, root: Path, output: str) -> None:
    """Collect logs and cluster state into a support bundle.

    The archive contains the cluster's state as this host sees it, the status of this host's databases and Open vSwitch,
    its logs, and the most recent log lines of all other hosts. Passwords, keys and tokens are removed; names and
    addresses are not. Nothing is uploaded. `manifest.json` in the archive lists the source of each file and anything
    that could not be collected.

    Run this as root. With --lab, the lab's first running central node collects it. To inspect a bundle, use
    `ovenbird --bundle FILE status`.
    """
    if os.geteuid() != 0:
        raise UserError("reading all logs requires root", code="not_root", hint="sudo ovenbird bundle")
    layout, node = Layout(root), labs.central(servers.lab) if servers.lab else None
    host = node.name if node else node_name(layout)
    name = f"ovenbird-{host}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
    target = (file or Path(f"{name}.tar.gz")).absolute()
    if not target.parent.is_dir():
        raise UserError(f"directory {target.parent} does not exist", subject=str(target), hint="create it first")
    manifest = _fetch(node, target) if node else _collect(layout, host, name, target)
    emit({**manifest, "file": str(target), "bytes": target.stat().st_size}, output, lambda: str(target))
    size_kb, lacking = target.stat().st_size // 1024, len(manifest["missing"])
    say(
        f"{len(manifest['files'])} files, {size_kb} kB"
        + (f"; {lacking} could not be collected: see manifest.json in the bundle" if lacking else "")
    )


def _fetch(node: labs.LabNode, target: Path) -> dict[str, Any]:
    """Have a lab's node write the bundle, copy it out of the node's own file system, and return its manifest."""
    inside = f"/tmp/bundle-{os.getpid()}.tar.gz"
    made = node.path(inside)
    try:
        done = node.run(labs.command("bundle", inside, "-o", "json"), timeout_s=NODE_TIMEOUT_S)
        manifest: dict[str, Any] = json.loads(done.checked(subject=node.name).stdout)
        with _private_file(target) as temporary:
            shutil.copyfile(made, temporary)
    finally:
        made.unlink(missing_ok=True)
    return manifest


def _collect(layout: Layout, host: str, name: str, target: Path) -> dict[str, Any]:
    """Write this host's bundle, and return its manifest."""
    parts = asyncio.run(collect_parts(layout))
    known = set(known_secrets(layout, parts))
    texts = {part.name: redacted(part.text, known) for part in parts if not part.error}
    manifest: dict[str, Any] = {
        "format": FORMAT,
        "host": host,
        "made": time.strftime("%FT%TZ", time.gmtime()),
        "ovenbird": __version__,
        "files": {
            part.name: {"from": part.source, "bytes": len(texts[part.name].encode())}
            for part in parts
            if part.name in texts
        },
        "missing": {
            part.name: {"from": part.source, "why": redacted(part.error, known)} for part in parts if part.error
        },
    }
    _write(target, name, {"manifest.json": json.dumps(manifest, indent=1), **texts})
    return manifest


def known_secrets(layout: Layout, parts: Iterable[CollectedPart]) -> Iterator[str]:
    """Yield the secrets known on this host, so that they can be redacted wherever they appear."""
    for part in parts:
        if part.name.endswith(".json") and part.text:
            yield from secrets_in(json.loads(part.text))
    yield from local_secrets(layout)


def _write(target: Path, name: str, texts: dict[str, str]) -> None:
    with _private_file(target) as temporary, tarfile.open(temporary, "w:gz") as archive:
        for path, text in texts.items():
            content = text.encode(errors="replace")
            entry = tarfile.TarInfo(f"{name}/{path}")
            entry.size, entry.mtime, entry.mode = len(content), int(time.time()), 0o600
            archive.addfile(entry, io.BytesIO(content))


@contextmanager
def _private_file(target: Path) -> Iterator[Path]:
    """Yield a file that only its owner can read, and that replaces the target once it is complete."""
    temporary = target.with_name(f".{target.name}.half")
    temporary.unlink(missing_ok=True)
    try:
        temporary.touch(mode=0o600)
        yield temporary
        move_into_place(temporary, target)
    finally:
        temporary.unlink(missing_ok=True)
