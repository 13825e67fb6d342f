"""Runs commands over one SSH connection, each on its own channel. Reports {"command", "out", "err", "status"} for each.

Arguments: {"commands": [{"command", "send", "keep", "close"}]}. `send` is written to the command's stdin as Latin-1, followed by
EOF unless `keep` is set. With `close`, the channel is closed at once and nothing is reported.
"""

import threading

from client import ARGS, connect_ssh, exit_now, report

connection = connect_ssh()


def write_stdin(channel, case):
    try:
        channel.sendall(case.get("send", "").encode("latin-1"))
        if not case.get("keep"):
            channel.shutdown_write()
    except OSError:
        # The command exited before it read all of its input.
        pass


for case in ARGS["commands"]:
    channel = connection.open_session(timeout=20)
    channel.settimeout(30)
    channel.exec_command(case["command"])
    if case.get("close"):
        channel.sendall(case["send"].encode("latin-1"))
        channel.close()
        continue
    sender = threading.Thread(target=write_stdin, args=(channel, case), daemon=True)
    sender.start()
    out = err = b""
    while chunk := channel.recv(65536):
        out += chunk
    while chunk := channel.recv_stderr(65536):
        err += chunk
    status = channel.recv_exit_status()
    sender.join(20)
    channel.close()
    report(command=case["command"], out=out.decode("latin-1"), err=err.decode("latin-1"), status=status)
exit_now()
