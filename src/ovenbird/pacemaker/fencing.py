"""Configures fencing (STONITH), with which this host can power off another central host through its BMC."""

import asyncio
import os
import platform
import re
import shutil
from collections.abc import Iterator

from ovenbird.install.system_setup import install
from ovenbird.model.errors import Down, Problem, Refused, preflight_error
from ovenbird.pacemaker.cib import put_fence, remove_fence
from ovenbird.pacemaker.host import is_externally_managed
from ovenbird.plan.pacemaker.fencing import IPMI, Fence, packages_of
from ovenbird.plan.pacemaker.site import Site
from ovenbird.process.command import CommandFailed, run

STATUS_TIMEOUT_S = 40.0
"""Some BMCs take ten seconds to respond."""
_IS_OFF = 2
"""Exit status of a fence agent's status action."""


async def configure_fencing(site: Site, own: str, wanted: Fence) -> frozenset[str]:
    """Configure this host to fence another host before it takes over, and return the hosts that can now be fenced.

    The BMC is queried first, and nothing is changed if it does not respond. Raises UserError, Refused or Down.
    """
    _check(site, own, wanted.host, agent=wanted.agent)
    packages = packages_of(wanted.agent, platform.freedesktop_os_release().get("VERSION_ID", ""))
    if lacking := tuple(package for program, package in packages.items() if _path_of(program) is None):
        await asyncio.to_thread(install, lacking)
    await _check_bmc(wanted)
    return await put_fence(site, wanted)


async def remove_fencing(site: Site, own: str, host: str) -> bool:
    """Remove a host's fencing device, and return whether it had one."""
    _check(site, own, host, agent="")
    return await remove_fence(site, host)


def _check(site: Site, own: str, host: str, *, agent: str) -> None:
    """Raise if a preflight check fails. `agent` is "" when a fencing device is being removed."""
    if problems := list(_blockers(site, own, host, agent=agent)):
        raise preflight_error(problems)
    if is_externally_managed():
        raise Refused(
            "Pacemaker on this host is not managed by Ovenbird, so configure fencing with Pacemaker's own tools",
            code="cluster_of_others",
            hint="use `pcs stonith create` or `crm configure primitive ... stonith:fence_ipmilan`",
        )


def _blockers(site: Site, own: str, host: str, *, agent: str) -> Iterator[Problem]:
    if os.geteuid() != 0:
        yield Problem(message="this command must be run as root", hint="sudo")
    if own not in site.hosts:
        yield Problem(
            message=f"{own} does not run the databases", hint=f"run the command on {' or '.join(sorted(site.hosts))}"
        )
    if host not in site.hosts:
        known = ", ".join(sorted(site.hosts.keys() - {own}))
        yield Problem(
            message=f"{host} is not a central host",
            hint=f"other central hosts: {known}" if known else "join it to the cluster first",
        )
    elif host == own and agent:
        yield Problem(
            message=f"{host} is this host, and a host cannot fence itself",
            hint="run the command on another central host",
        )
    if agent and not re.fullmatch(r"fence_\w+", agent):
        yield Problem(
            message=f"{agent!r} is not a fence agent", hint=f"fence agents have names such as {IPMI} or fence_redfish"
        )


def _path_of(program: str) -> str | None:
    return shutil.which(program, path=f"{os.environ.get('PATH', '')}:/usr/sbin")


async def _check_bmc(wanted: Fence) -> None:
    """Check that the BMC responds, using the same fence agent as Pacemaker."""
    program = _path_of(wanted.agent)
    if program is None:
        hint = f"`ls /usr/sbin/fence_*` lists the installed agents; the usual one is {IPMI}"
        raise preflight_error([Problem(message=f"fence agent {wanted.agent} was not found", hint=hint)])
    options = "".join(f"{key}={value}\n" for key, value in {**wanted.options, "action": "status"}.items())
    try:
        await run(program, stdin=options, timeout_s=STATUS_TIMEOUT_S, env={"PYTHONWARNINGS": "ignore"})
    except CommandFailed as error:
        if error.status != _IS_OFF:
            raise Down(
                f"the BMC of {wanted.host} did not report the power status; nothing was changed",
                code="no_card",
                subject=wanted.host,
                evidence=error.evidence,
                hint="check the BMC's address, user and password, and that IPMI over LAN is enabled",
            ) from None
