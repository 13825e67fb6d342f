"""Runs a sequence of authentication steps on one connection and checks the result of each.

Argument: steps, a list of objects with these fields:
    by: "key", "password" or "interactive"
    user: the user name (optional)
    wrong: true to send a wrong password (optional)
    expect: "in", "refused", or the list of methods that remain after a partial success
    left: the methods that the server must list in its rejection (optional)
    asked: the expected keyboard-interactive prompts, in order; each receives the password (optional)
"""

import paramiko

from client import ARGS, check, check_equal, connect_multi_step, exit_now
from rawsftp import RawSftp

connection = connect_multi_step()
key = paramiko.Ed25519Key.from_private_key_file(ARGS["key"])
prompts = []


def respond(password, fields):
    """Records the prompts and responds to each with the password."""
    prompts.extend(prompt for prompt, _ in fields)
    return [password for _ in fields]


def run_step(step):
    """Runs one step. Returns the outcome ("in", "refused" or the remaining methods) and the methods in a rejection."""
    prompts.clear()
    user = step.get("user", ARGS["account"])
    password = "not " + ARGS["password"] if step.get("wrong") else ARGS["password"]
    try:
        if step["by"] == "key":
            methods = connection.auth_publickey(user, key)
        elif step["by"] == "password":
            methods = connection.auth_password(user, password, fallback=False)
        else:
            methods = connection.auth_interactive(user, lambda title, text, fields: respond(password, fields))
    except paramiko.BadAuthenticationType as error:
        return "refused", sorted(error.allowed_types)
    except paramiko.AuthenticationException as error:
        check(connection.is_active() and "timeout" not in str(error), "no response: %s" % error)
        return "refused", None
    return (sorted(methods) if methods else "in"), None


for number, step in enumerate(ARGS["steps"]):
    expected = step["expect"]
    outcome, methods = run_step(step)
    check_equal(outcome, sorted(expected) if isinstance(expected, list) else expected, "step %d, %r" % (number, step))
    if "left" in step:
        check_equal(methods, sorted(step["left"]), "remaining methods after step %d" % number)
    if "asked" in step:
        check_equal(prompts, step["asked"], "prompts in step %d" % number)
    if outcome != "in":
        check(not connection.is_authenticated(), "partial authentication completed the login")
        try:
            connection.open_session(timeout=2)
        except Exception:
            pass
        else:
            raise SystemExit("FAILED: a channel opened after step %d" % number)
if outcome == "in":
    check(RawSftp(connection).is_alive(), "SFTP does not work")
exit_now()
