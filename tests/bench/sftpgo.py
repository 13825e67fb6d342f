"""SFTPGo as a peer, with atomic uploads, its users in memory and a log of each transfer.

It is not in Debian. Build it in the folder that `go mod download -json github.com/drakkan/sftpgo/v2@v2.7.5` names:

    CGO_ENABLED=0 go build -o REPOSITORY/target/test-tools/sftpgo/sftpgo
    cp -r --no-preserve=mode templates REPOSITORY/target/test-tools/sftpgo
"""

import json
import sys

from ftp_servers import PASSWORD, USER, Server, wait_for_port
from servers import REPOSITORY

PROGRAM = REPOSITORY / "target/test-tools/sftpgo/sftpgo"


class SftpGo(Server):
    SFTP_PORT, FTP_PORT, WEBDAV_PORT = 7722, 7721, 7743

    def __init__(self, folder, root, certificate, key):
        if not PROGRAM.exists():
            sys.exit(f"{PROGRAM} not found; tests/bench/sftpgo.py says how to build it")
        super().__init__("SFTPGo", folder, root)

        def listener(port, **fields):
            return {"bindings": [{"address": self.address, "port": port, **fields}]}

        tls = {"certificate_file": str(certificate[0]), "certificate_key_file": str(certificate[1])}
        config = {
            "common": {"upload_mode": 1, "max_per_host_connections": 0},
            "data_provider": {"driver": "memory", "name": ""},
            "sftpd": listener(self.SFTP_PORT),
            "ftpd": listener(self.FTP_PORT),
            "webdavd": listener(self.WEBDAV_PORT, enable_https=True, **tls),
            "httpd": listener(0),
            "smtp": {"templates_path": str(PROGRAM.with_name("templates"))},
        }
        (self.folder / "sftpgo.json").write_text(json.dumps(config))

        user = {"username": USER, "status": 1, "password": PASSWORD, "home_dir": str(self.root), "permissions": {"/": ["*"]}}
        user["public_keys"] = [key.with_suffix(".pub").read_text().strip()]
        users = self.folder / "users.json"
        users.write_text(json.dumps({"users": [user]}))

        self.start(PROGRAM, "serve", "--config-dir", self.folder, "--log-level", "info", "--loaddata-from", users)
        for port in self.SFTP_PORT, self.FTP_PORT, self.WEBDAV_PORT:
            wait_for_port(self, port)
