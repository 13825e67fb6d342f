"""Keeps sending data without logging in. Reports {"after"}, the seconds until the server closed the connection.

Arguments: stage, seconds (the maximum duration).
"""

import socket
import time

import paramiko

from client import ARGS, check, connect_ssh, connect_tcp, exit_now, report

start_time = time.time()
if ARGS["stage"] == "before-version":
    sock = connect_tcp()
    sock.settimeout(0.2)
    while time.time() - start_time < ARGS["seconds"]:
        try:
            sock.sendall(b"x\r\n" if int((time.time() - start_time) * 5) % 3 == 0 else b"x")
            if sock.recv(1024) == b"":
                break
        except socket.timeout:
            pass
        except OSError:
            break
else:
    connection = connect_ssh(auth=False)
    while connection.is_active() and time.time() - start_time < ARGS["seconds"]:
        try:
            connection.send_ignore(16)
        except (OSError, EOFError, paramiko.SSHException):
            break
        time.sleep(0.1)
report(after=time.time() - start_time)
exit_now()
