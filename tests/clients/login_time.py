"""Logs in once and reports {"seconds"}, the time taken to connect, open SFTP and list the root folder."""

import time

from client import connect_sftp, exit_now, report

start_time = time.time()
connect_sftp().listdir("/")
report(seconds=time.time() - start_time)
exit_now()
