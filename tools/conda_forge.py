"""Queries and installs packages of conda-forge. `tools.interpreter` runs it in an environment that has the client."""

import asyncio
import json
import sys
from pathlib import Path

import rattler

CHANNEL = "conda-forge"


async def latest(platform: str, specs: list[str]) -> list[list[str]]:
    """Return the name, version, build and SHA-256 of the newest packages that meet the specs."""
    system = [
        rattler.GenericVirtualPackage(rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0"))
        for name, version in (("__glibc", "2.36"), ("__unix", "0"))  # Debian 12
    ]
    records = await rattler.solve([CHANNEL], specs, platforms=[platform, "noarch"], virtual_packages=system)
    return [[one.name.normalized, str(one.version), str(one.build), one.sha256.hex()] for one in records]


async def install(platform: str, pins: list[list[str]], target: str, prefix: str, packages: str) -> None:
    """Install exactly these packages in `target`, for use at `prefix`. They are unpacked in `packages`."""
    specs = [f"{name} =={version} {build}" for name, version, build, _ in pins]
    found = await rattler.Gateway().query([CHANNEL], [platform], specs, recursive=False)
    by_hash = {record.sha256.hex(): record for records in found for record in records}
    if missing := [name for name, *_, sha256 in pins if sha256 not in by_hash]:
        sys.exit(f"{CHANNEL} has no package with the pinned SHA-256 for {', '.join(missing)}")
    records = [by_hash[sha256] for *_, sha256 in pins]  # the client verifies each download against its record
    await rattler.install(records, target, Path(packages), show_progress=False, alternative_target_prefix=prefix)


if __name__ == "__main__":
    arguments = json.load(sys.stdin)
    json.dump(asyncio.run(latest(*arguments) if sys.argv[1] == "latest" else install(*arguments)), sys.stdout)
