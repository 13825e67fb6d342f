"""Uploads the local file `new` as `a.part` with a Python library. tests/files/overwrite.rs sets the environment.

Usage: `overwrite.py LIBRARY`.
"""

import base64
import os
import shutil
import sys

HOST, PORT, USER, PASSWORD = (os.environ[name] for name in ("HOST", "PORT", "ACCOUNT", "PASSWORD"))
SOURCE, TARGET = "new", "a.part"


def paramiko_client():
    import paramiko

    transport = paramiko.Transport((HOST, int(PORT)))
    transport.connect(username=USER, password=PASSWORD)
    return paramiko.SFTPClient.from_transport(transport)


def paramiko_put():
    paramiko_client().put(SOURCE, TARGET)


def paramiko_rewrite():
    with open(SOURCE, "rb") as source, paramiko_client().open(TARGET, "r+") as target:
        shutil.copyfileobj(source, target)
        target.truncate(target.tell())


def asyncssh_put():
    import asyncio

    import asyncssh

    async def put():
        connection = await asyncssh.connect(HOST, int(PORT), username=USER, password=PASSWORD, known_hosts=None)
        await (await connection.start_sftp_client()).put(SOURCE, TARGET, sparse=False)

    asyncio.run(put())


def ftplib_rest_0():
    from ftp_client import log_in

    with open(SOURCE, "rb") as source:
        log_in("ftp", HOST, int(PORT), USER, PASSWORD).storbinary("STOR " + TARGET, source, rest=0)


def tuspy():
    from tusclient.client import TusClient

    headers = {"Authorization": "Basic " + base64.b64encode(("%s:%s" % (USER, PASSWORD)).encode()).decode()}
    client = TusClient("http://%s:%s/api/files/v1/uploads" % (HOST, PORT), headers=headers)
    client.uploader(SOURCE, metadata={"path": "/" + TARGET, "overwrite": ""}).upload()


globals()[sys.argv[1]]()
