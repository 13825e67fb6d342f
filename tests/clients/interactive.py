"""Logs in with the password via keyboard-interactive. Argument: wrong (send a wrong password and expect rejection)."""

import paramiko

from client import ARGS, check, connect_ssh, exit_now
from rawsftp import RawSftp

connection = connect_ssh(auth=False)
prompts = []


def respond(title, instructions, fields):
    prompts.extend(fields)
    check(all(not echo for _, echo in fields), "the password prompt has echo enabled: %r" % fields)
    return ["wrong" if ARGS.get("wrong") else ARGS["password"] for _ in fields]


try:
    connection.auth_interactive(ARGS["account"], respond)
    check(not ARGS.get("wrong"), "a wrong password was accepted")
    check(RawSftp(connection).is_alive(), "SFTP does not work")
except paramiko.AuthenticationException:
    check(ARGS.get("wrong"), "the correct password was rejected")
check(prompts, "the server sent no prompt")
exit_now()
