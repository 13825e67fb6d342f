"""Logs in with different wrong passwords and reports the duration of each attempt. Arguments: tries, names (list)."""

import time

import paramiko

from client import ARGS, connect_ssh, exit_now, report

for attempt in range(ARGS["tries"]):
    name = ARGS["names"][attempt % len(ARGS["names"])]
    try:
        connection = connect_ssh(auth=False)
        start_time = time.time()
        connection.auth_password(name, "wrong %d %r" % (attempt, start_time))
        report(seconds=time.time() - start_time, name=name, outcome="accepted")
    except paramiko.AuthenticationException as error:
        report(seconds=time.time() - start_time, name=name, outcome=type(error).__name__ + ": " + str(error))
    except Exception as error:
        report(seconds=time.time() - start_time, name=name, outcome="ended: %s" % error)
    connection.close()
exit_now()
