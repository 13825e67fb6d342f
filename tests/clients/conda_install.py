"""Installs packages from conda-forge without conda. Usage: conda_install.py FOLDER NAME=VERSION...

ARGOSY_TEST_CONDA_URL names a mirror of conda-forge.
"""

import asyncio
import os
import sys

import rattler


async def install(folder, packages):
    channel = os.environ.get("ARGOSY_TEST_CONDA_URL", "conda-forge")
    records = await rattler.solve([channel], packages, virtual_packages=rattler.VirtualPackage.detect())
    await rattler.install(records, target_prefix=folder, show_progress=False)


asyncio.run(install(sys.argv[1], sys.argv[2:]))
# The threads of rattler sometimes crash the interpreter while it shuts down.
os._exit(0)
