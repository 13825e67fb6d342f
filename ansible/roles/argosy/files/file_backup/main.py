#!/usr/bin/python3 -B
"""Backs up the files and the configuration of an Argosy cluster with restic, and restores them. Run it as root on a node."""

import argparse
import fcntl
import json
import os
import shutil
import sys
from datetime import datetime
from pathlib import Path

import cluster
from backup import CONFIGURATION_FILE, Backup
from programs import Failure
from repository import COMPLETE, CONFIGURATION, Repository, complete
from restore import Restore

DEFAULTS = {"environment": {}, "interval_hours": 1, "keep_days": 30, "exclude": []}


def timestamp(text):
    return datetime.fromisoformat(text).astimezone() if text else None


def parse_arguments():
    parser = argparse.ArgumentParser(prog="argosy-file-backup", description=__doc__)
    parser.add_argument("--settings", type=Path, default=Path("/etc/argosy-file-backup.json"))
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("init", help="create the repository, unless it exists")
    commands.add_parser("list", help="list the backups")
    run = commands.add_parser("run", help="make a backup")
    run.add_argument("--if-due", action="store_true", help="unless a node has made one in this interval, or is making one")
    fetch = commands.add_parser("fetch", help="check the repository and save the configuration backup; needs no node")
    fetch.add_argument("file", type=Path)
    restore = commands.add_parser("restore", help="add the files that are missing")
    restore.add_argument("folder", nargs="?", metavar="STORAGE:/FOLDER", help="default: the storages that a restored cluster lacks")
    restore.add_argument("--dry-run", action="store_true", help="only list them")
    restore.add_argument("--incomplete", action="store_true", help="use the last backup even if it lacks files")
    restore.add_argument("--allow-outage", action="store_true", help="restore empty files to Garage too, which refuses other writes meanwhile")
    restore.add_argument("--give-to", default="", metavar="KIND/NAME,...", help="objects that changed after the backup, and may have its files")
    for command in (fetch, restore):
        command.add_argument("--as-of", type=timestamp, metavar="TIME", help="use the last backup that began by this time")
    restic = commands.add_parser("restic", help="run restic on the repository")
    restic.add_argument("arguments", nargs=argparse.REMAINDER)
    return parser.parse_args()


def read_settings(path):
    if path.stat().st_mode & 0o077:
        raise Failure(f"other users can access {path}; run `chmod 600 {path}`")
    settings = {**DEFAULTS, **json.loads(path.read_text(encoding="utf-8"))}
    if min(settings["interval_hours"], settings["keep_days"]) < 1 or len(settings["passphrase"]) < 8:
        raise Failure("interval_hours and keep_days must be at least 1, and the passphrase needs 8 characters")
    return settings


def fetch_configuration(repository, as_of, file):
    candidates = complete(repository.snapshots(), CONFIGURATION, as_of)
    if not candidates:
        raise Failure("the repository has no such backup; see `argosy-file-backup list`")
    # The lost nodes may have left locks.
    repository.restic("unlock")
    with repository.opened(candidates[-1].id) as folder:
        shutil.copyfile(folder / CONFIGURATION_FILE, file)
    print(f"saved the configuration of {candidates[-1].time.isoformat()}")
    repository.restic("check", "--no-lock")


def main(arguments):
    settings = read_settings(arguments.settings)
    repository = Repository(settings)
    if arguments.command == "restore":
        # One restore would remove the staged files of another. The lock lasts as long as the process.
        fcntl.flock(os.open(arguments.settings, os.O_RDONLY), fcntl.LOCK_EX)
    if arguments.command == "init":
        if repository.create():
            print("created the repository")
    elif arguments.command == "list":
        for snapshot in repository.snapshots():
            state = [f"{count} files" for count in snapshot.values("files")] if COMPLETE in snapshot.tags else ["incomplete"]
            print(snapshot.time.isoformat(), snapshot.id[:8], snapshot.subject(), *state)
    elif arguments.command == "run":
        Backup(settings, repository).run(arguments.if_due)
    elif arguments.command == "fetch":
        fetch_configuration(repository, arguments.as_of, arguments.file)
    elif arguments.command == "restic":
        os.execvpe("restic", ["restic", *arguments.arguments], {**os.environ, **repository.environment})
    elif arguments.folder is None:
        Restore(repository, arguments).restore_lost_storages()
    else:
        name, _separator, folder = arguments.folder.partition(":")
        Restore(repository, arguments).restore_folder(name, folder.strip("/"))


if __name__ == "__main__":
    os.umask(0o077)
    sys.stdout.reconfigure(line_buffering=True)
    try:
        main(parse_arguments())
    except cluster.ERRORS as error:
        sys.exit(f"error: {error}")
