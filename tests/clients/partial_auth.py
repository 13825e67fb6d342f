"""Authenticates with the key, waits for a line on stdin, then authenticates with the password.

Reports {"remaining_methods"} after the key, {"logged_in"} after a successful login, and {"ended"}.
"""

import sys

import paramiko

from client import ARGS, connect_ssh, exit_now, report
from rawsftp import RawSftp

connection = connect_ssh(auth=False)
key = paramiko.Ed25519Key.from_private_key_file(ARGS["key"])
remaining_methods = connection.auth_publickey(ARGS["account"], key)
report(remaining_methods=remaining_methods)
sys.stdin.readline()
try:
    connection.auth_password(ARGS["account"], ARGS["password"])
    report(logged_in=RawSftp(connection).is_alive())
except paramiko.SSHException as error:
    report(ended=str(error), authenticated=False)
    exit_now()
connection.join()
report(ended="", authenticated=True)
exit_now()
