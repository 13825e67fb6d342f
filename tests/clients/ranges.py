"""Writes consecutive ranges of an existing file through one connection each. All are open before the first writes.

Arguments: hosts (one for each connection), file (the local file), path.
"""

from client import ARGS, close_checked, connect_sftp, exit_now

with open(ARGS["file"], "rb") as source:
    content = source.read()
clients = [connect_sftp(host) for host in ARGS["hosts"]]
files = [client.open(ARGS["path"], "r+") for client in clients]
length = -(-len(content) // len(files))
for index, (client, file) in enumerate(zip(clients, files)):
    file.seek(index * length)
    file.write(content[index * length : (index + 1) * length])
    close_checked(client, file)
exit_now()
