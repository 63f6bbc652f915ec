"""Lets this host switch another central host off, by that one's management card."""

from __future__ import annotations

import asyncio
import os
import platform
import re
import shutil
from collections.abc import Iterator

from ovenbird.install.system_setup import install
from ovenbird.model.errors import Down, Problem, Refused
from ovenbird.model.preflight import preflight_error
from ovenbird.pacemaker.cib import put_fence, remove_fence
from ovenbird.pacemaker.host import is_externally_managed
from ovenbird.plan.pacemaker.fences import IPMI, Fence, packages_of
from ovenbird.plan.pacemaker.site import Site
from ovenbird.process.command import CommandFailed, run

STATUS_TIMEOUT_S = 40.0
"""Some cards need ten seconds for an answer."""
_IS_OFF = 2
"""Status of a fence agent that was asked."""


async def configure_fencing(site: Site, own: str, wanted: Fence) -> frozenset[str]:
    """Have a host switched off from here before this one takes over; return the hosts that have a fence now.

    Its card is asked first: one that does not answer changes nothing. Raises UserError, Refused or Down.
    """
    _check(site, own, wanted.host, agent=wanted.agent)
    packages = packages_of(wanted.agent, platform.freedesktop_os_release().get("VERSION_ID", ""))
    if lacking := tuple(package for program, package in packages.items() if _path_of(program) is None):
        await asyncio.to_thread(install, lacking)
    await _check_bmc(wanted)
    return await put_fence(site, wanted)


async def remove_fencing(site: Site, own: str, host: str) -> bool:
    """Switch a host off no more; whether it had a fence."""
    _check(site, own, host, agent="")
    return await remove_fence(site, host)


def _check(site: Site, own: str, host: str, *, agent: str) -> None:
    """Raise what is in the way; `agent`: "" when a fence is to be taken away."""
    if problems := list(_blockers(site, own, host, agent=agent)):
        raise preflight_error(problems)
    if is_externally_managed():
        raise Refused(
            "this host's Pacemaker was set up by others, and so are its fences",
            code="cluster_of_others",
            hint="`pcs stonith create`, or `crm configure primitive ... stonith:fence_ipmilan`",
        )


def _blockers(site: Site, own: str, host: str, *, agent: str) -> Iterator[Problem]:
    if os.geteuid() != 0:
        yield Problem(message="only root may do this", hint="sudo")
    if own not in site.hosts:
        yield Problem(message=f"{own} keeps no databases", hint=f"type it on {' or '.join(sorted(site.hosts))}")
    if host not in site.hosts:
        known = ", ".join(sorted(site.hosts.keys() - {own}))
        yield Problem(message=f"{host} is no central host", hint=f"there is {known}" if known else "it joins first")
    elif host == own and agent:
        yield Problem(message=f"{host} is this host, which cannot end itself", hint="type it on the other one")
    if agent and not re.fullmatch(r"fence_\w+", agent):
        yield Problem(message=f"{agent!r} is no fence agent", hint=f"their names are like {IPMI} or fence_redfish")


def _path_of(program: str) -> str | None:
    return shutil.which(program, path=f"{os.environ.get('PATH', '')}:/usr/sbin")


async def _check_bmc(wanted: Fence) -> None:
    """See that the card answers, by the program that Pacemaker will use."""
    program = _path_of(wanted.agent)
    if program is None:
        hint = f"`ls /usr/sbin/fence_*` has all; {IPMI} is the usual one"
        raise preflight_error([Problem(message=f"there is no fence agent {wanted.agent}", hint=hint)])
    told = "".join(f"{key}={value}\n" for key, value in {**wanted.options, "action": "status"}.items())
    try:
        await run(program, stdin=told, timeout_s=STATUS_TIMEOUT_S, env={"PYTHONWARNINGS": "ignore"})
    except CommandFailed as error:
        if error.status != _IS_OFF:
            raise Down(
                f"the management card of {wanted.host} does not tell whether that host is on; nothing was changed",
                code="no_card",
                subject=wanted.host,
                evidence=error.evidence,
                hint="its address, user and password must be right, and IPMI over LAN must be allowed there",
            ) from None
