"""Logs in, opens SFTP, sends one request and disconnects. Fails if any step fails."""

from client import check, connect_sftp, exit_now

client = connect_sftp()
check(client.normalize(".") == "/", "the home folder is not /")
client.get_channel().get_transport().close()
exit_now()
