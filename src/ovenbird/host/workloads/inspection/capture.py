"""Runs tcpdump on a workload's interface, and yields its output in parts that end between packets."""

import asyncio
import re
import shutil
import struct
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import AsyncGenerator
from contextlib import suppress

from ovenbird.model.errors import UserError
from ovenbird.model.records.inspections import MAX_PART_BYTES, InspectionRequest

PART_S = 0.5
"""A part is yielded at least this often, even an empty one, so that the caller notices when nobody listens."""
_FILE_HEADER_BYTES = 24
_RECORD = struct.Struct("=8xI4x")
"""The header of a packet, with its captured length (pcap-savefile(5))."""
_DROPPED = re.compile(r"^([1-9]\d*) packets? dropped by kernel", re.MULTILINE)


class Capture:
    """One capture."""

    def __init__(self, interface: str, request: InspectionRequest) -> None:
        self.note = ""
        """What the user should know about a capture that has ended."""
        self._request = request
        self._left_bytes = request.max_bytes
        self._buffer = bytearray()
        self._whole_bytes = _FILE_HEADER_BYTES
        """Where the next packet begins in the buffer."""
        # tcpdump's change of user would clear its own death signal, so timeout(1) gets it and passes it on.
        guards = "setpriv", "--pdeathsig=TERM", "timeout", "--foreground", str(request.duration_s)
        options = "-n", "-p", "-U", "--immediate-mode", "-s", "65535", "-B", "8192", "-w", "-"
        self._words = *guards, "tcpdump", *options, "-i", interface, "--", request.match

    async def parts(self) -> AsyncGenerator[bytes]:
        """Yield the pcap file, beginning when tcpdump listens. Raises UserError if it cannot."""
        if not shutil.which("tcpdump"):
            raise UserError("tcpdump is not installed there; run `apt install tcpdump`")
        process = await asyncio.create_subprocess_exec(*self._words, stdin=DEVNULL, stdout=PIPE, stderr=PIPE)
        assert process.stdout is not None
        assert process.stderr is not None
        try:
            said = await process.stderr.readline()
            while said and b"listening on" not in said and (line := await process.stderr.readline()):
                said += line
            if b"listening on" not in said:
                raise UserError(" ".join(said.decode(errors="replace").split()))
            while not (self.note or process.stdout.at_eof()):
                await self._fill(process.stdout)
                yield self._take()
        finally:
            with suppress(ProcessLookupError):
                process.terminate()
            _, errors = await process.communicate()
        self._explain(errors.decode(errors="replace"), process.returncode)

    async def _fill(self, output: asyncio.StreamReader) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(PART_S):
                while (room := MAX_PART_BYTES - len(self._buffer)) and (data := await output.read(room)):
                    self._buffer += data

    def _take(self) -> bytes:
        """Remove the complete packets that fit the size limit from the buffer, and return them."""
        buffer, end = self._buffer, self._whole_bytes
        if len(buffer) < end:
            return b""
        while end + _RECORD.size <= len(buffer):
            after = end + _RECORD.size + _RECORD.unpack_from(buffer, end)[0]
            if after > self._left_bytes:
                self.note = "the size limit was reached"
            if self.note or after > len(buffer):
                break
            end = after
        part = bytes(buffer[:end])
        del buffer[:end]
        self._whole_bytes, self._left_bytes = 0, self._left_bytes - end
        return part

    def _explain(self, errors: str, status: int | None) -> None:
        if not self.note and status == 1:
            self.note = errors.partition("\n")[0]  # such as an interface that has gone
        if dropped := _DROPPED.search(errors):
            self.note = "; ".join(filter(None, (self.note, f"{dropped[1]} packets came too fast to be captured")))
