"""conda_create.py PREFIX SPEC...: installs packages from conda-forge into PREFIX."""

import asyncio
import os
import sys

from rattler import VirtualPackage, install, solve


async def create(prefix: str, specs: list[str]) -> None:
    records = await solve(["conda-forge"], specs, virtual_packages=VirtualPackage.detect())
    await install(records, prefix, show_progress=False)


asyncio.run(create(sys.argv[1], sys.argv[2:]))
# One of rattler's threads may still use Python after it has delivered the result, and would crash an interpreter that is
# shutting down. The installation is complete, so skip the shutdown.
os._exit(0)
