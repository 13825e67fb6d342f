"""Guesses passwords on several nodes concurrently. Each thread stops when its connection is rejected.

Arguments: hosts (list), threads (per host), tries (maximum attempts per thread). Reports {"blocked"}, the number
of threads that were rejected.
"""

import socket
import threading

import paramiko

from client import ARGS, exit_now, report

rejected = []


def guess(host, number):
    for attempt in range(ARGS["tries"]):
        try:
            sock = socket.create_connection((host, ARGS["port"]), 20, (ARGS["from"], 0))
            connection = paramiko.Transport(sock)
            connection.banner_timeout = connection.auth_timeout = connection.handshake_timeout = 60
            connection.start_client(timeout=60)
        except Exception:
            rejected.append(number)
            return
        try:
            connection.auth_password(ARGS["account"], "wrong %s %d %d" % (host, number, attempt), fallback=False)
        except Exception:
            pass
        connection.close()


threads = [
    threading.Thread(target=guess, args=(host, number)) for host in ARGS["hosts"] for number in range(ARGS["threads"])
]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
report(blocked=len(rejected))
exit_now()
