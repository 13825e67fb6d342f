"""Runs a sequence of authentication steps on one connection and checks the result of each.

Argument: steps, a list of objects with these fields:
    method: "key", "password" or "interactive"
    user: the user name (optional)
    wrong: true to send a wrong password (optional)
    expect: "accepted", "rejected", or the list of methods that remain after a partial success
    remaining: the methods that the server must list in its rejection (optional)
    prompts: the expected keyboard-interactive prompts, in order; each receives the password (optional)
"""

import paramiko

from client import ARGS, check, check_equal, connect_ssh, exit_now
from rawsftp import RawSftp

connection = connect_ssh(auth=False)
key = paramiko.Ed25519Key.from_private_key_file(ARGS["key"])
prompts = []


def respond(password, fields):
    """Records the prompts and responds to each with the password."""
    prompts.extend(prompt for prompt, _ in fields)
    return [password for _ in fields]


def run_step(step):
    """Runs one step. Returns its outcome (see `expect`) and the methods listed in a rejection."""
    prompts.clear()
    user = step.get("user", ARGS["account"])
    password = "not " + ARGS["password"] if step.get("wrong") else ARGS["password"]
    try:
        if step["method"] == "key":
            methods = connection.auth_publickey(user, key)
        elif step["method"] == "password":
            # A step is one method, so paramiko must not go on to keyboard-interactive.
            methods = connection.auth_password(user, password, fallback=False)
        else:
            methods = connection.auth_interactive(user, lambda title, text, fields: respond(password, fields))
    except paramiko.BadAuthenticationType as error:
        return "rejected", sorted(error.allowed_types)
    except paramiko.AuthenticationException as error:
        check(connection.is_active() and "timeout" not in str(error), "no response: %s" % error)
        return "rejected", None
    return (sorted(methods) if methods else "accepted"), None


for number, step in enumerate(ARGS["steps"]):
    expected = step["expect"]
    outcome, methods = run_step(step)
    check_equal(outcome, sorted(expected) if isinstance(expected, list) else expected, "step %d, %r" % (number, step))
    if "remaining" in step:
        check_equal(methods, sorted(step["remaining"]), "remaining methods after step %d" % number)
    if "prompts" in step:
        check_equal(prompts, step["prompts"], "prompts in step %d" % number)
    if outcome != "accepted":
        check(not connection.is_authenticated(), "partial authentication completed the login")
        try:
            connection.open_session(timeout=2)
        except Exception:
            pass
        else:
            raise SystemExit("FAILED: a channel opened after step %d" % number)
if outcome == "accepted":
    check(RawSftp(connection).is_alive(), "SFTP does not work")
exit_now()
