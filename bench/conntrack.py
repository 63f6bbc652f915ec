"""Benchmark: what ctnetlink costs with large tables, with both ends of the replication in one process.

    .venv/bin/python -m bench.conntrack [ENTRIES...]        (needs root)

Prints one JSON line for each size: the CPU time of a pass over the table, of the first copy and of a new connection,
and the most CPU time that one turn of the event loop has taken. It raises nf_conntrack_max while it runs.
"""

import asyncio
import contextlib
import resource
import sys
import time
from collections.abc import Awaitable, Iterator

from bench.line import Goal, print_line
from tests.replication_pair import ACTIVE, TABLE, Pair, fill, own_namespace, synthetic

from ovenbird.host.conntrack.kernel import SYSCTLS

SIZES = (2_500, 250_000)
NEW, STEP = 2_000, 1_000


@contextlib.contextmanager
def room_for(entries: int) -> Iterator[None]:
    """Raise the limit, which all network namespaces share."""
    limit = SYSCTLS / "nf_conntrack_max"
    before = limit.read_text()
    limit.write_text(str(max(int(before), entries)))
    try:
        yield
    finally:
        limit.write_text(before)


async def measured(work: Awaitable[object]) -> tuple[float, float]:
    """Return the CPU time of some work, and that of the loop's longest turn. Waiting for a CPU does not count."""
    loop, began_s, last_s, longest_s = asyncio.get_running_loop(), time.process_time(), time.thread_time(), 0.0

    def turn() -> None:
        nonlocal last_s, longest_s, next_turn
        before_s, last_s = last_s, time.thread_time()
        longest_s = max(longest_s, last_s - before_s)
        next_turn = loop.call_later(0.001, turn)

    next_turn = loop.call_later(0, turn)
    await work
    next_turn.cancel()
    return time.process_time() - began_s, longest_s


async def read_all() -> None:
    """Make a pass over the table, as the sweeps do."""
    async for _ in TABLE.entries({ACTIVE}):
        pass


async def measure(size: int) -> None:
    """Print the results for one size of the table."""
    for first in range(0, size, STEP):
        await fill(synthetic(min(STEP, size - first), first=first))
    pair = Pair()
    running = asyncio.create_task(pair.peer.run())
    with contextlib.closing(pair.follower):
        pass_s, pass_turn_s = await measured(read_all())
        copy_s, copy_turn_s = await measured(pair.await_state(size, size))
        for _ in range(2):  # the events of the replicas have overflowed the buffer, which an agent reads meanwhile
            await pair.round(is_urgent=True)
        await fill(synthetic(NEW, first=size))
        new_s, _ = await measured(pair.await_state(size + NEW, size + NEW))
        running.cancel()
    results = {
        "name": f"conntrack: longest turn of the event loop in ms with {size} entries",
        "ours": round(1000 * max(pass_turn_s, copy_turn_s)),
        "pass_s": round(pass_s, 2),
        "copy_s": round(copy_s, 2),
        "new_connection_us": round(1e6 * new_s / NEW),
        "peak_mb": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024,
    }
    print_line(results, Goal("ours", "<=", 50))


def main() -> None:
    """Run the benchmark."""
    for size in map(int, sys.argv[1:] or SIZES):
        with room_for(3 * (size + NEW)), own_namespace():
            asyncio.run(measure(size))


if __name__ == "__main__":
    main()
