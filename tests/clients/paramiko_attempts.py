"""Makes several authentication attempts on one connection. Paramiko repeats SERVICE_REQUEST before each of them.

Argument: case, which is one of:
    key-then-password: SSHClient.connect() gets both credentials, and the key alone does not complete the login
    repeat-key: an unknown key is offered until the server disconnects, which it must do after 64 offers and a few attempts
"""

import paramiko

from client import ARGS, check, check_equal, connect_ssh, connect_tcp, exit_now, expect_error

key = paramiko.Ed25519Key.from_private_key_file(ARGS["key"])
if ARGS["case"] == "key-then-password":
    client = paramiko.SSHClient()
    client.set_missing_host_key_policy(paramiko.AutoAddPolicy)
    # Keys from an agent or from ~/.ssh would add attempts.
    client.connect(ARGS["host"], ARGS["port"], ARGS["account"], ARGS["password"], key, sock=connect_tcp(),
                   allow_agent=False, look_for_keys=False)
    check_equal(client.open_sftp().normalize("."), "/", "the home folder")
else:
    connection = connect_ssh(auth=False)
    attempts = 0
    while connection.is_active():
        attempts += 1
        check(attempts <= 73, "repeating the service request resets the count of attempts")
        error = expect_error(lambda: connection.auth_publickey(ARGS["account"], key), "an unknown key")
        check("timeout" not in str(error), "no response to attempt %d" % attempts)
    check(attempts > 64, "disconnected after only %d attempts" % attempts)
exit_now()
