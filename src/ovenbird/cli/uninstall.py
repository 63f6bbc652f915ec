"""`ovenbird uninstall`."""

from __future__ import annotations

import sys

import click

from ovenbird.cli.force import force_option
from ovenbird.cli.output import say


@click.command(epilog="Example: ovenbird uninstall && pipx uninstall ovenbird")
@click.option("--purge", is_flag=True, help="Delete this host's keys, too: it is in no cluster then.")
@force_option
def uninstall(purge: bool, force: bool) -> None:
    """Undo what init and join did to a system without the .deb.

    Like `apt remove` of the Debian package: the agent ends, the daemons go on, packets flow, and all data stays. From
    the next boot on, Debian's units run OVN and Open vSwitch on that data.
    """
    from ovenbird.install.system_setup import remove_setup

    remove_setup(purge=purge, force=force)
    say(f"the system has nothing of Ovenbird any more; its programs are in {sys.prefix}")
