"""Imports a module that uses the web framework, without blocking the event loop for long."""

import asyncio
import importlib
from types import ModuleType


async def import_web_module(name: str) -> ModuleType:
    """Import a module in a thread, apart from the one part that is not safe there.

    Starlette defines a protocol that derives from `Awaitable`. If another thread tests a list for being awaitable
    meanwhile, Python can answer yes and cache that, so that `asyncio.as_completed` fails from then on.
    """
    await asyncio.to_thread(importlib.import_module, "anyio.abc")
    importlib.import_module("starlette._utils")
    return await asyncio.to_thread(importlib.import_module, name)
