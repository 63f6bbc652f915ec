"""Runs on a machine: `kill_at_step.py LOG ARGUMENT...` is `ovenbird ARGUMENT...`, killed before a step that LOG lacks.

A step is a lasting change: the renaming of a file, the end of the adoption, or a command that changes a service or the
switch. The step is then appended to LOG, so each run gets one step further.
"""

import os
import re
import signal
import sys
from pathlib import Path

from ovenbird.cli.main import main

log = Path(sys.argv.pop(1))
log.touch()
passed = log.read_text().splitlines()


def step_of(event: str, arguments: tuple) -> str:
    if event == "os.rename" and "__pycache__" not in str(arguments[1]):
        return re.sub(r"\d{4}[-\dT]{8,}|(?<=pair-)\w+", "*", str(arguments[1]))
    if event == "os.remove" and str(arguments[0]).endswith("/pending"):
        return "end"
    command = " ".join(map(str, arguments[1])) if event == "subprocess.Popen" else ""
    found = re.search(r"systemctl (stop \S+|enable|restart)|ovs-vsctl(?=.* set )", command)
    return found[0] if found else ""


def kill_at_new_step(event: str, arguments: tuple) -> None:
    if (step := step_of(event, arguments)) and step not in passed:
        log.write_text("".join(f"{each}\n" for each in (*passed, step)))
        os.kill(os.getpid(), signal.SIGKILL)


sys.addaudithook(kill_at_new_step)
sys.exit(main())
