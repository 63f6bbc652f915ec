"""`ovenbird host uninstall`."""

from __future__ import annotations

import sys

import click

from ovenbird.cli.shell.force import force_option
from ovenbird.cli.shell.output import say


@click.command(epilog="Example: ovenbird host uninstall && pipx uninstall ovenbird")
@click.option("--purge", is_flag=True, help="Also delete this host's keys, so that it is no longer in a cluster.")
@force_option
def uninstall(purge: bool, force: bool) -> None:
    """Undo the system setup of a host installed without the .deb.

    This is the equivalent of `apt remove ovenbird` for an installation from a wheel, and acts on this host. The agent
    stops, but the daemons keep running, traffic continues and all data is kept. From the next boot on, Debian's own
    units run OVN and Open vSwitch with that data.
    """
    from ovenbird.install.system_setup import remove_setup

    remove_setup(purge=purge, force=force)
    say(f"removed Ovenbird's system setup; the Python package is still installed in {sys.prefix}")
