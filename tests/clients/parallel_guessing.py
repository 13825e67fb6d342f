"""Guesses passwords on several nodes concurrently. Arguments: hosts (list), threads (per host), tries (per thread)."""

import socket
import threading

import paramiko

from client import ARGS, exit_now, report

rejected = []


def guess(host, number):
    for attempt in range(ARGS["tries"]):
        connection = paramiko.Transport(socket.create_connection((host, ARGS["port"]), 20, (ARGS["from"], 0)))
        connection.banner_timeout = connection.auth_timeout = connection.handshake_timeout = 60
        connection.start_client(timeout=60)
        try:
            connection.auth_password(ARGS["account"], "wrong %s %d %d" % (host, number, attempt))
        except paramiko.AuthenticationException:
            rejected.append(number)
        connection.close()


threads = [
    threading.Thread(target=guess, args=(host, number)) for host in ARGS["hosts"] for number in range(ARGS["threads"])
]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
report(rejected=len(rejected))
exit_now()
