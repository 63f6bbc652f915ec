"""No subclass of `Awaitable` is defined in another thread than that of the event loop."""

import subprocess
import sys

SCRIPT = """
import abc, asyncio, threading
from collections.abc import Awaitable
from ovenbird.process.web_import import import_web_module

def note(cls):
    abc_init(cls)
    if any(base is Awaitable for base in cls.__mro__):
        print(threading.current_thread().name)

abc_init, abc._abc_init = abc._abc_init, note
asyncio.run(import_web_module("ovenbird.api.app"))
"""


def test_subclasses_of_awaitable_are_defined_in_the_main_thread():
    done = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, text=True, check=True, timeout=60)
    assert set(done.stdout.split()) == {"MainThread"}
