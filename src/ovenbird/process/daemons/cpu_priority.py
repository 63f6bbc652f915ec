"""CPU priorities under contention: first ovs-vswitchd, then the agent, the other daemons, and everything else.

The ovs-vswitchd threads that send BFD and forward packets also get real-time scheduling, so they preempt other work.

A kernel with autogroups (sched(7); on by default) first divides CPU time among *sessions*, and nice(2) applies only
within a session. A detached daemon is alone in its session, so its own nice value has no effect. This module therefore
sets the nice value of the session. It must not change a session that is shared with other processes.
"""

import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_MAX_NAME_BYTES = 16
NICENESS = -10
"""A daemon's nice value within its session, as set by the upstream start scripts (ovn-ctl(8), ovs-ctl(8))."""
DAEMON = -5
"""For a daemon's session: three times the default weight.

A late BFD packet or Raft vote is mistaken for a failure. More is worse where hosts share CPUs: at -10, processes other
than the daemons stalled for seconds.
"""
SWITCH = -10
"""For the session of ovs-vswitchd: three times the weight of other daemons.

Flow computation must not starve the process that forwards packets and answers BFD, whose own work is bounded by the
traffic.
"""
GATEWAY = -7
"""For a gateway's ovn-controller: a router has no active gateway while it computes, whereas other hosts still forward.
"""
AGENT = -8
"""For the agent's session: twice the weight of the daemons, except ovs-vswitchd.

A failover makes ovn-northd and ovn-controller compute for seconds. Traffic resumes as soon as the agents have done
their much smaller part: the new priorities, the prepared takeover and the announcements.
"""
REALTIME = 1
"""For latency-critical threads: the lowest real-time priority (sched(7)), which still preempts all normal threads."""
WATCHER = 4
"""For measurement processes, which must not take CPU time from the system that they measure."""
PRIORITY_NOT_SET = "precedence.not_given"

_log = logging.getLogger(__name__)


def set_session_niceness(pid: int, niceness: int) -> None:
    """Set the nice value (-20 to 19) of a process's session, unless it is the caller's and `pid` is not its leader.

    If the kernel refuses, this only logs a warning: a host that is not busy works without it.
    """
    try:
        session = os.getsid(pid)
        if session == os.getsid(0) and session != pid:
            return  # probably a terminal's session
        with suppress(FileNotFoundError):  # a kernel without autogroups, or the process has just exited
            Path(f"/proc/{pid}/autogroup").write_text(f"{niceness}\n", encoding="ascii")
    except ProcessLookupError:
        return
    except OSError as error:
        _log.warning(PRIORITY_NOT_SET, extra={"pid": pid, "error": str(error)})


def set_realtime(pid: int, threads: frozenset[str]) -> bool:
    """Give real-time scheduling to the named threads of a process. Their children do not inherit it.

    This is skipped on a single CPU, where a busy real-time thread would leave only 5% to everything else (sched(7),
    "Limiting the CPU usage of real-time and deadline processes"). Return whether to call again for threads that are
    created later. A refusal by the kernel is logged.
    """
    if len(os.sched_getaffinity(0)) < 2:
        return False
    try:
        for task in list(os.scandir(f"/proc/{pid}/task")):
            if os.sched_getscheduler(int(task.name)) != os.SCHED_OTHER:
                continue
            with open(f"{task.path}/comm", "rb", buffering=0) as comm:  # noqa: PTH123 - this is polled
                name = comm.read(_MAX_NAME_BYTES).decode(errors="replace").strip().rstrip("0123456789")
            if name in threads:
                how = os.SCHED_RR | os.SCHED_RESET_ON_FORK
                os.sched_setscheduler(int(task.name), how, os.sched_param(REALTIME))
    except FileNotFoundError, ProcessLookupError:
        return True  # a thread has just exited
    except OSError as error:
        _log.warning(PRIORITY_NOT_SET, extra={"pid": pid, "error": str(error)})
        return False
    return True


@contextmanager
def low_priority() -> Iterator[None]:
    """Lower this process's session to the `WATCHER` nice value for the duration of the block.

    If the session is a terminal's, its other processes are lowered as well.
    """
    file = Path("/proc/self/autogroup")
    before = None
    with suppress(OSError, ValueError, IndexError):  # a kernel without autogroups, or no permission
        before = int(file.read_text(encoding="ascii").split()[-1])
        file.write_text(f"{WATCHER}\n", encoding="ascii")
    try:
        yield
    finally:
        if before is not None:
            with suppress(OSError):
                file.write_text(f"{before}\n", encoding="ascii")
