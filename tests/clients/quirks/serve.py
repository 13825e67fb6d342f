"""Serves each quirk in the table from FOLDER/NAME, prints the ports as a line of JSON, and runs until it is killed."""

import contextlib
import json
import logging
import pathlib
import socket
import sys
import threading

import ftp
import sftp

# The name, the server (which has the protocol), the options that a storage needs, and a description with the report.
# Reports are named as on GitHub. A row without one describes a kind of server, and not a particular report.
QUIRKS = [
    ("as400-listing", ftp.As400, {},
     "IBM i lists *STMF and *DIR objects. (jlaffaye/ftp#472)"),
    ("zos-listing", ftp.Zos, {"ignore_sizes": True},
     "z/OS lists members, without sizes in bytes. (robinrodricks/FluentFTP#778)"),
    ("vms-listing", ftp.Vms, {},
     "OpenVMS lists blocks, and adds a version to names. (apache/commons-net#47)"),
    ("iis-listing", ftp.Iis, {},
     "IIS lists like DOS, and its rename does not replace. (jlaffaye/ftp#40)"),
    ("german-listing", ftp.German, {},
     "A Unix server with a German locale lists Dez next to Nov."),
    ("spanish-listing", ftp.Spanish, {},
     "A Unix server with a Spanish locale lists dic next to nov."),
    ("chinese-listing", ftp.Chinese, {},
     "A server on Kylin OS lists months in Chinese. (jlaffaye/ftp#444)"),
    ("list-has-paths", ftp.PathsInList, {},
     "SimpleFTPServer has paths in LIST. (xreef/SimpleFTPServer#19)"),
    ("nlst-has-paths", ftp.PathsInNlst, {},
     "Some servers have paths in NLST, here without LIST. (xing/paperclip-storage-ftp#7)"),
    ("no-list-options", ftp.NoListOptions, {},
     "FileZilla Server answers LIST -a with 550. (iterate-ch/cyberduck#13294)"),
    ("empty-folder-550", ftp.Empty550, {},
     "ftpd answers 550 for an empty folder. (robinrodricks/FluentFTP#315)"),
    ("empty-folder-450", ftp.Empty450, {},
     "Some servers answer 450 for an empty folder. (robinrodricks/FluentFTP#1363)"),
    ("false-mlst", ftp.FalseMlst, {},
     "Axway rejects MLST, here also MLSD, despite FEAT. (robinrodricks/FluentFTP#1635)"),
    ("ftp-local-time", ftp.LocalTime, {},
     "Many servers have local time in LIST and UTC in MDTM. (mscdex/node-ftp#116)"),
    ("ftp-time-now", ftp.TimeNow, {"ignore_times": True},
     "A gateway that generates its files reports the current time for each."),
    ("ftp-no-sizes", ftp.NoSizes, {"ignore_sizes": True},
     "A gateway that generates its files has no SIZE, and no size in MLSD and MLST."),
    ("ftp-block-sizes", ftp.BlockSizes, {"ignore_sizes": True},
     "A server on a record-oriented file system reports sizes in whole blocks."),
    ("ftp-no-stat", ftp.NoStat, {},
     "A server with a list of allowed commands refuses SIZE and MDTM."),
    ("ftp-no-rename", ftp.NoRename, {"rename": False},
     "A gateway to an object store cannot rename. (rustfs/rustfs#1888)"),
    ("busy-after-upload", ftp.BusyAfterUpload, {},
     "fineFTP on Windows cannot rename a file at once. (eclipse-ecal/fineftp-server#54)"),
    ("ftp-deletes-downloads", ftp.DeletesDownloads, {},
     "A mailbox server deletes a file once it has been downloaded."),
    ("dot-names-refused", ftp.DotsRefused, {},
     "Pure-FTPd can prohibit names that begin with a dot. (lavv17/lftp#625)"),
    ("dot-names-hidden", ftp.DotsHidden, {},
     "vsftpd hides dot names, here even with -a. (delfer/docker-alpine-ftp-server#47)"),
    ("ebcdic", ftp.Ebcdic, {"ascii": True},
     "IBM i and z/OS transfer EBCDIC unless the type is A. (robinrodricks/FluentFTP#898)"),
    ("behind-nat", ftp.BehindNat, {},
     "An old server behind NAT has no FEAT or EPSV, and announces an address on which it does not listen."),
    ("one-transfer", ftp.OneTransfer, {"max_connections": 1},
     "A small appliance transfers one file at a time."),
    ("ftp-one-session", ftp.SingleLogin, {},
     "A server allows one session for each user, and says so."),
    ("ftp-windows-1252", ftp.Windows1252, {"name_charset": "windows-1252"},
     "An older server on Windows has names in its code page."),
    ("no-close-notify", ftp.NoCloseNotify, {"allow_missing_close_notify": True},
     "A server closes its data connections without ending TLS."),
    ("sftp-one-session", sftp.SingleLogin, {},
     "A server refuses a second session of a user like a wrong password."),
    ("sftp-windows-1252", sftp.Windows1252, {"name_charset": "windows-1252"},
     "An older server has names in its code page."),
    ("bitvise-global-requests", sftp.GlobalRequests, {},
     "Bitvise expects clients to answer global requests at any time. https://bitvise.com/specifications"),
    ("bitvise-strict-kex", sftp.StrictKex, {},
     "Bitvise can require strict key exchange. (rclone/rclone#9387)"),
    ("bitvise-locks-open-files", sftp.LocksOpenFiles, {},
     "Bitvise, like other servers on Windows, can refuse to rename or delete a file that is still open."),
    ("sterling-read-once", sftp.GoneOnceOpened, {"read_once": True},
     "In a Sterling mailbox, a file is gone once it is opened. (paramiko/paramiko#576)"),
    ("sftp-deletes-downloads", sftp.DeletesDownloads, {},
     "Some servers delete a file once it has been downloaded. (phpseclib/phpseclib#1681)"),
    ("sftp-no-stat", sftp.NoStat, {"stat": False},
     "ProFTPD can deny STAT. (proftpd/proftpd#1338)"),
    ("no-setstat", sftp.NoSetstat, {},
     "AWS Transfer Family cannot set times. (paramiko/paramiko#1969)"),
    ("sftp-no-rename", sftp.NoRename, {"rename": False},
     "MinIO cannot rename. (minio/minio#19735)"),
    ("rename-replaces", sftp.RenameReplaces, {},
     "A server that passes RENAME to the operating system replaces the target."),
    ("rename-changes-time", sftp.RenameChangesTime, {},
     "A gateway to an object store renames by copying, which changes the time."),
    ("missing-is-failure", sftp.MissingIsFailure, {"stat": False},
     "A server on Paramiko answers FAILURE to STAT of a missing file. (hierynomus/sshj#817)"),
    ("no-type-bits", sftp.NoTypeBits, {"stat": False},
     "A server on Windows omits the file type from permissions. (apache/mina-sshd#489)"),
    ("short-reads", sftp.ShortReads, {},
     "OpenSSH and others return less data than requested. (net-ssh/net-sftp#11)"),
    ("sftp-local-time", sftp.LocalTime, {},
     "A server has local time in listings and UTC in STAT."),
    ("sftp-time-now", sftp.TimeNow, {"ignore_times": True},
     "A gateway that generates its files reports the current time for each."),
    ("sftp-no-sizes", sftp.NoSizes, {"ignore_sizes": True},
     "A gateway that generates its files omits the size from attributes."),
    ("sftp-zero-sizes", sftp.ZeroSizes, {"ignore_sizes": True},
     "A server reports the size 0 for files with content. (paramiko/paramiko#2330)"),
]


def converse(server, sock, root):
    with sock, contextlib.suppress(OSError, EOFError):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        server(sock, root).run()


def accept(server, listener, root):
    while True:
        threading.Thread(target=converse, args=(server, listener.accept()[0], root), daemon=True).start()


def start(name, server, options, _description):
    root = pathlib.Path(sys.argv[1], name)
    root.mkdir(parents=True, exist_ok=True)
    listener = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=accept, args=(server, listener, root), daemon=True).start()
    port, host_key = listener.getsockname()[1], sftp.HOST_KEY.fingerprint if server.type == "sftp" else None
    trust = {"host_key": host_key, "certificate": server.certificate}
    return {"name": name, "type": server.type, "port": port, "options": options} | trust


if __name__ == "__main__":
    logging.disable()
    print(json.dumps([start(*quirk) for quirk in QUIRKS]), flush=True)
    threading.Event().wait()
