"""Keeps idle, busy and paused connections open while their node is drained, and checks which of them survive.

Arguments: ftp_port, http_port. The file `f` must exist. A line on standard input announces `--force`.
"""

import base64
import ftplib
import http.client
import io
import select
import sys
import time

from client import ARGS, check, check_equal, connect_sftp, exit_now, expect_error, report


def connect_ftp():
    ftp = ftplib.FTP()
    ftp.connect(ARGS["host"], ARGS["ftp_port"], 60)
    ftp.login(ARGS["account"], ARGS["password"])
    return ftp


def http_get(connection):
    credentials = base64.b64encode(("%s:%s" % (ARGS["account"], ARGS["password"])).encode()).decode()
    connection.request("GET", "/dav/f", headers={"Authorization": "Basic " + credentials})
    response = connection.getresponse()
    check_equal(response.read(), content, "HTTP download")
    return response


def is_readable(stream):
    return bool(select.select([stream], [], [], 0)[0])


def download_batch_until(condition):
    """Downloads one file after another on the same connections, with a pause in between."""
    deadline = time.monotonic() + 60
    while not condition():
        check(time.monotonic() < deadline, "timed out")
        check_equal(read_all(batch_sftp), content, "SFTP download")
        received = io.BytesIO()
        batch_ftp.retrbinary("RETR f", received.write)
        check_equal(received.getvalue(), content, "FTP download")
        time.sleep(0.5)


def read_all(sftp):
    with sftp.open("f", "rb") as file:
        return file.read()


paused_sftp = connect_sftp()
content = read_all(paused_sftp)
paused = paused_sftp.open("f", "rb", 0)
first = paused.read(10)

idle_sftp, idle_ftp = connect_sftp(), connect_ftp()
idle_http, busy_http = (http.client.HTTPConnection(ARGS["host"], ARGS["http_port"], 60) for _ in range(2))
http_get(idle_http)
batch_sftp, batch_ftp = connect_sftp(), connect_ftp()
report(started=True)

download_batch_until(lambda: http_get(busy_http).getheader("Connection") == "close")
download_batch_until(
    lambda: not idle_sftp.get_channel().get_transport().is_active()
    and is_readable(idle_ftp.sock)
    and is_readable(idle_http.sock)
)
check(idle_ftp.getline().startswith("421"), "the idle FTP connection was not closed with 421")
# This download has been silent for longer than the idle connections.
check_equal(first + paused.read(), content, "paused download")
report(survived=True)

sys.stdin.readline()
expect_error(lambda: read_all(paused_sftp), "a download after --force")
report(closed=True)
exit_now()
