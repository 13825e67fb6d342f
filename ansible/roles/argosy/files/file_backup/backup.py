"""Takes a snapshot of each storage, and then of the configuration, which therefore has the key of every file."""

import json
import random
import sys
import tempfile
import time
from datetime import datetime, timedelta, timezone
from urllib.parse import quote

import cluster
from programs import Failure, argosy, wait_until
from repository import COMPLETE, CONFIGURATION, complete
from storages import STAGING, UNFINISHED, open_storage, walk

CONFIGURATION_FILE = "argosy.backup"
# The exit code with which restic reports files that it could not read, including those that were just deleted.
SOME_UNREAD = 3
# What is renamed or replaced during one pass is copied by the next.
MAX_PASSES = 3
# Limits the paths in the tags of a snapshot, which are one argument.
MAX_NAMED_FILES = 10
# Seconds by which the clock of a storage may be behind this host's.
CLOCK_TOLERANCE = 2
MAX_RETRY_DELAY = 20


def compare(storage, copy, started):
    """Returns the paths that a copy lacks although they are older, and those that changed while it was made."""
    copied = {entry.path: entry for entry in walk(copy)}
    omitted = []
    changed = []
    for entry in storage.entries():
        found = copied.get(entry.path)
        has_size = found and found.is_folder == entry.is_folder and (entry.is_folder or found.size == entry.size)
        if entry.changed < started - CLOCK_TOLERANCE:
            if not has_size and storage.has(entry.path):
                omitted.append(entry.path)
        elif found and not entry.is_folder and not (has_size and int(found.changed) == int(entry.changed)):
            changed.append(entry.path)
    return omitted, changed


class Backup:
    """One run. All of its snapshots have the same time."""

    def __init__(self, settings, repository):
        self.settings = settings
        self.repository = repository
        self.interval = timedelta(hours=settings["interval_hours"])
        self.cluster = cluster.status()["cluster"]
        self.time = datetime.now(timezone.utc)
        self.storages = {name: spec for name, spec in cluster.storages().items() if name not in settings["exclude"]}

    def snapshot(self, folder, tags, options=()):
        """Returns restic's summary, and its last messages if it has failed to read a file."""
        result = self.repository.restic(
            "backup", "--json", "--quiet", f"--host={self.cluster}", f"--time={self.time:%Y-%m-%d %H:%M:%S}",
            f"--tag={','.join(tags)}", f"--exclude={STAGING}/*", *options, ".", cwd=folder, accept=(0, SOME_UNREAD)
        )
        return json.loads(result.stdout.splitlines()[-1]), f"restic: {result.stderr[-500:]!a}" if result.returncode else ""

    def copy_storage(self, name, earlier):
        """Returns the ID and the further tags of a snapshot that has every file."""
        wait_until(lambda: cluster.storage_state(name) not in (None, "pending"), cluster.PROBE_TIMEOUT, 1)
        if (state := cluster.storage_state(name)) not in ("healthy", "full"):
            raise Failure(f"it is {state} on this node; see `argosy storage show {name}`")
        storage = open_storage(self.storages[name])
        if cluster.lacks_files(name) or storage.has(f"{STAGING}/{UNFINISHED}"):
            raise Failure("its files have not been restored; run `argosy-file-backup restore`, or see `argosy status`")
        parent = earlier[-1].id if earlier else None
        keys = cluster.storage_keys(name, ("in-use", "retiring"))
        for _ in range(MAX_PASSES):
            started = time.time()
            options = [*storage.restic_options, f"--parent={parent}" if parent else "--force"]
            with storage.opened() as folder:
                summary, errors = self.snapshot(folder, [f"storage={name}"], options)
            parent = summary["snapshot_id"]
            omitted = changed = []
            if errors or not storage.reports_every_error:
                with self.repository.opened(parent) as copy:
                    omitted, changed = compare(storage, copy, started)
            if not omitted and not changed:
                break
        if omitted:
            raise Failure(f"snapshot {parent} lacks {len(omitted)} files, such as {omitted[:MAX_NAMED_FILES]!a} {errors}")
        keys |= cluster.storage_keys(name, ("in-use", "retiring"))
        tags = [f"files={summary['total_files_processed']}", *(f"key={key}" for key in keys)]
        # A file that changes all the time must not prevent the backup of the others.
        if changed:
            tags.append(f"changing-files={len(changed)}")
            tags += [f"changing={quote(path, errors='surrogateescape')}" for path in changed[:MAX_NAMED_FILES]]
        return parent, tags

    def copy_configuration(self):
        with tempfile.TemporaryDirectory() as folder:
            command = ["backup", "create", f"{folder}/{CONFIGURATION_FILE}", "--backup-passphrase-file", "-"]
            argosy(*command, stdin=self.settings["passphrase"])
            self.snapshot(folder, [CONFIGURATION, COMPLETE])

    def record(self, names, *options):
        for name in names:
            argosy("storage", "record-backup", name, f"--interval={self.settings['interval_hours']}h", *options)

    def is_due(self, earlier):
        """Returns whether the present interval has no snapshot yet. Intervals are the same on every host."""
        seconds = self.interval.total_seconds()
        return all(snapshot.time.timestamp() // seconds != self.time.timestamp() // seconds for snapshot in earlier)

    def copy(self, only_if_due):
        """Returns the storages that were copied, and those that failed."""
        snapshots = self.repository.snapshots(self.cluster)
        earlier = {name: complete(snapshots, f"storage={name}") for name in self.storages}
        configurations = complete(snapshots, CONFIGURATION)
        due = [name for name in self.storages if not only_if_due or self.is_due(earlier[name])]
        if only_if_due and not due and not self.is_due(configurations):
            return [], []
        if self.repository.is_in_use() and only_if_due:
            return [], []
        copied = {}
        with self.repository.locked():
            for name in due:
                try:
                    copied[name] = self.copy_storage(name, earlier[name])
                except cluster.ERRORS as error:
                    print(f"error: storage {name} was not backed up: {error}", file=sys.stderr)
            if copied or not only_if_due or self.is_due(configurations):
                self.copy_configuration()
            for name, (snapshot_id, tags) in copied.items():
                self.repository.mark_complete(snapshot_id, tags)
                print(f"backed up storage {name}: {tags[0]}")
        self.check_daily(snapshots)
        return list(copied), [name for name in due if name not in copied]

    def check_daily(self, snapshots, may_retry=True):
        """Checks the repository unless that has succeeded today. So every run fails while it is damaged."""
        tag = f"checked={self.time:%Y-%m-%d}"
        if not snapshots or any(tag in snapshot.tags for snapshot in snapshots) or self.repository.is_in_use():
            return
        try:
            self.repository.maintain(self.cluster, self.settings["keep_days"], self.interval)
        except Failure:
            # Two hosts may have asked for the exclusive lock at once, which restic reports like any other failure.
            if may_retry:
                time.sleep(random.uniform(0, MAX_RETRY_DELAY))
                self.check_daily(self.repository.snapshots(), may_retry=False)
                return
            raise
        self.repository.mark_complete(complete(self.repository.snapshots(), CONFIGURATION)[-1].id, [tag])

    def run(self, only_if_due):
        # A restored cluster may be a rehearsal, which must not add to the backups of the original.
        if argosy("node", "job", "list").get("pause"):
            if only_if_due:
                return
            raise Failure("no backup of the files is made while jobs are paused; see `argosy node job list`")
        try:
            copied, failed = self.copy(only_if_due)
        except cluster.ERRORS:
            self.record(self.storages, "--failed")
            raise
        self.record(copied)
        self.record(failed, "--failed")
        if failed:
            raise Failure(f"the backup lacks {', '.join(failed)}")
