"""Logs in with asyncssh, reports {"started"}, and reports {"ended"} when the server closes the session.

asyncssh presents a certificate if one is stored next to the key, and completes the authentication methods that the
server requires. Argument: once (exit immediately after logging in).
"""

import asyncio

import asyncssh

from client import ARGS, asyncssh_options, exit_now, report


async def hold_session():
    async with asyncssh.connect(**asyncssh_options()) as connection:
        async with connection.start_sftp_client() as client:
            await client.getcwd()
            report(started=True)
            if ARGS.get("once"):
                exit_now()
            await connection.wait_closed()


try:
    asyncio.run(hold_session())
    report(ended="the server closed")
except Exception as error:
    report(ended="%s: %s" % (type(error).__name__, error))
    if ARGS.get("once"):
        raise SystemExit("FAILED: %s" % error)
exit_now()
