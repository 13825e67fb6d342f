"""Adds the files of a snapshot that a storage lacks. Nothing is replaced or deleted, so it can be repeated."""

import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import PurePath

import cluster
import fence
import owners
from bucket_writer import BucketWriter
from programs import Failure, argosy, wait_until
from repository import COMPLETE, complete
from storages import STAGING, TEMPORARY_PREFIX, UNFINISHED, Bucket, open_storage, walk

PARALLEL_FILES = 4
BATCH_FILES = 10_000
# Seconds that a new cluster gets to find the files that a storage already has.
SEARCH_TIMEOUT = 30


def is_within(path, folder):
    return not folder or f"{path}/".startswith(f"{folder}/")


def may_take(transfer, storage, paths):
    """Returns whether a transfer may deliver one of the files. It errs towards yes."""
    folders = [f".argosy-undelivered/{transfer['name']}"]
    source = transfer["spec"]["source"]
    if source["storage"] == storage:
        # The folder can contain dates.
        folders.append(re.sub(r"[^/]*\{.*", "", source["path"]).strip("/"))
    return any(is_within(path.casefold(), folder.casefold()) for folder in folders for path in paths)


def pause_transfers(name, files, is_dry_run):
    """A restored file is a new version for a transfer, even if it was delivered before."""
    specs = cluster.storages()
    for transfer in argosy("export", "transfer")["objects"]:
        source = transfer["spec"]["source"]["storage"]
        paths = [entry.path for entry in files]
        takes = may_take(transfer, name, paths)
        # One storage can be a folder of another.
        if source != name and source in specs:
            paths = [os.path.relpath(f"{location(specs[name])}/{path}", location(specs[source])) for path in paths]
            takes = takes or may_take(transfer, source, [path for path in paths if not path.startswith("../")])
        if takes:
            if not is_dry_run:
                argosy("transfer", "pause", transfer["name"])
            print(
                f"warning: transfer {transfer['name']} {'would be' if is_dry_run else 'is'} paused, because it would deliver "
                f"restored files; remove those that it has delivered before, then run `argosy transfer resume {transfer['name']}`"
            )


def location(spec):
    return f"/folder/{spec['root']}" if spec["type"] == "posix" else f"/bucket/{spec['bucket']}/{spec.get('prefix') or ''}"


def reserve_bytes(spec):
    number, unit = re.fullmatch(r"(\d+)(.+)", spec.get("reserve") or "0B").groups()
    return int(number) * (1024 if "i" in unit else 1000) ** "BKMGT".index(unit[0])


def missing_entries(storage, source, folder):
    """Returns what the storage lacks at, in and above `folder`."""
    wanted = [entry for entry in walk(source) if is_within(entry.path, folder) or is_within(folder, entry.path)]
    if folder and not any(entry.path == folder for entry in wanted):
        raise Failure(f"this backup has no /{folder}; choose an earlier one from `argosy-file-backup list`")
    files = {entry.path for entry in storage.entries() if not entry.is_folder}
    replaced = [entry.path for entry in wanted if entry.is_folder and entry.path in files]
    for path in replaced:
        print(f"warning: the folder {path!a} is not restored, because a file or a link has its name")
    wanted = [entry for entry in wanted if not any(is_within(entry.path, path) for path in replaced)]
    return [entry for entry in wanted if not storage.has(entry.path)]


def batches(entries):
    return [entries[start : start + BATCH_FILES] for start in range(0, len(entries), BATCH_FILES)]


def try_each(step, entries, threads=PARALLEL_FILES):
    """Returns the entries for which `step` has succeeded. One file or folder must not hold back the others."""

    def attempt(entry):
        try:
            step(entry)
        except cluster.ERRORS as error:
            print(f"error: {entry.path!a} was not restored: {error}", file=sys.stderr)
            return None
        return entry

    with ThreadPoolExecutor(threads) as pool:
        return [entry for batch in batches(entries) for entry in pool.map(attempt, batch) if entry]


def add_to_folder(storage, source, folders, files):
    """Returns the entries that exist afterwards."""

    def add(entry):
        storage.add(source / entry.path, entry)

    return try_each(add, folders, threads=1) + try_each(add, files)


def add_to_bucket(bucket, source, folders, files):
    """Returns the entries that exist afterwards."""
    writer = BucketWriter(bucket, source)
    added = try_each(writer.add_folder, folders)
    for batch in batches([entry for entry in files if entry.size]):
        reserved = try_each(writer.reserve, batch)
        writer.settle()
        added += try_each(writer.add, reserved)
    if reserved := try_each(writer.reserve, [entry for entry in files if not entry.size]):
        print("the storage refuses writes while empty files are restored; if this is interrupted, repeat the restore")
        with writer.fenced():
            writer.settle()
            added += try_each(writer.add, reserved)
    return added


def wait_for_health(name):
    if not wait_until(lambda: cluster.storage_state(name) == "healthy", cluster.PROBE_TIMEOUT, 1):
        raise Failure(f"storage {name} is not healthy on this node; see `argosy storage show {name}`")


class Restore:
    def __init__(self, repository, options):
        self.repository = repository
        self.as_of = options.as_of
        self.is_dry_run = options.dry_run
        self.allows_incomplete = options.incomplete
        self.allows_outage = options.allow_outage
        self.recipients = set(options.give_to.split(","))
        self.snapshots = repository.snapshots(cluster.status()["cluster"])
        self.specs = cluster.storages()

    def choose(self, name):
        candidates = complete(self.snapshots, f"storage={name}", self.as_of)
        attempts = [snapshot for snapshot in self.snapshots if snapshot.subject() == f"storage={name}"]
        attempts = [snapshot for snapshot in attempts if self.as_of is None or snapshot.time <= self.as_of]
        # One file that cannot be copied must not make the copies of the others useless.
        if attempts and all(candidate.time < attempts[-1].time for candidate in candidates):
            if self.allows_incomplete:
                return attempts[-1]
            print(
                f"warning: the backup of {attempts[-1].time.isoformat()} is incomplete, and is not used; "
                f"to add its files, run `argosy-file-backup restore {name}:/ --incomplete`"
            )
        if not candidates:
            raise Failure(f"there is no such backup of storage {name}; see `argosy-file-backup list`")
        snapshot = candidates[-1]
        if unknown := set(snapshot.values("key")) - cluster.storage_keys(name, ("in-use", "retiring", "unused")):
            raise Failure(
                f"the cluster lacks the storage key {', '.join(unknown)}; restore the configuration from the repository, "
                "or choose a backup of the files that is as old as the configuration"
            )
        for count in snapshot.values("changing-files"):
            print(f"warning: {count} files kept changing during this backup, and may be incomplete:", *snapshot.values("changing"))
        largest = max(reversed(candidates), key=lambda candidate: candidate.files())
        if largest.files() > 2 * snapshot.files():
            print(f"warning: this backup has {snapshot.files()} files, and that of {largest.time.isoformat()} has {largest.files()}")
        return snapshot

    def open(self, name):
        if name not in self.specs:
            raise Failure(f"{name} is not a writable storage on Garage or on a file system")
        if self.specs[name]["type"] == "s3" and not self.is_dry_run:
            fence.remove(Bucket(self.specs[name]).id)
        wait_for_health(name)
        return open_storage(self.specs[name])

    def refuse(self, reason):
        if not self.is_dry_run:
            raise Failure(reason)
        print(f"warning: {reason}")

    def check_owners(self, name, snapshot, entries):
        # A read-only storage can show the same files.
        specs = {item["name"]: item["spec"] for item in argosy("storage", "list")}
        roots = {storage: location(spec) for storage, spec in specs.items() if spec["type"] in ("posix", "s3")}
        paths = {PurePath(f"{roots[name]}/{entry.path}".casefold()) for entry in entries}
        folders = {folder for path in paths for folder in path.parents}
        found = {
            owner for owner, storage, path in owners.changed_since(snapshot.time)
            if storage in roots and PurePath(f"{roots[storage]}/{path}".casefold()) in folders
        }
        if changed := ",".join(sorted(found - self.recipients)):
            self.refuse(
                f"these were created or changed after the backup, and could get an earlier owner's files: {changed}; "
                "if they may have the files, add them to --give-to (argosy_file_backup_give_to); otherwise give them other folders"
            )

    def allowed_entries(self, name, storage, entries):
        """Leaves out the files that need an outage, unless that is allowed or the cluster still waits for its files."""
        if not isinstance(storage, Bucket) or self.allows_outage or cluster.lacks_files(name) or storage.has(f"{STAGING}/{UNFINISHED}"):
            return entries
        if empty := [entry.path for entry in entries if not entry.is_folder and not entry.size]:
            print(
                f"warning: {len(empty)} empty files, such as {empty[0]!a}, are left out, because Garage would have to refuse "
                "all other writes for about a minute; allow that with --allow-outage (argosy_allow_outage=true)"
            )
        return [entry for entry in entries if entry.is_folder or entry.size]

    def restore_folder(self, name, folder):
        snapshot = self.choose(name)
        storage = self.open(name)
        if not self.is_dry_run:
            storage.clean_staging(TEMPORARY_PREFIX)
        with self.repository.opened(snapshot.id) as source:
            missing = self.allowed_entries(name, storage, missing_entries(storage, source, folder))
            folders = [entry for entry in missing if entry.is_folder]
            files = [entry for entry in missing if not entry.is_folder]
            size = sum(entry.size for entry in files)
            if size + reserve_bytes(self.specs[name]) > storage.free_bytes():
                raise Failure(f"storage {name} has no room for {size} bytes besides its reserve")
            self.check_owners(name, snapshot, missing)
            pause_transfers(name, files, self.is_dry_run)
            if self.is_dry_run:
                for entry in files:
                    print(f"would restore {entry.path!a}")
                return
            if not folder and COMPLETE in snapshot.tags and cluster.lacks_files(name):
                storage.mark_unfinished()
            add = add_to_bucket if isinstance(storage, Bucket) else add_to_folder
            if failures := len(missing) - len(add(storage, source, folders, files)):
                raise Failure(f"{failures} files were not restored; correct the cause and repeat the restore")
        wait_for_health(name)
        storage.clean_staging(TEMPORARY_PREFIX)
        if argosy("account", "quota", "list", f"--storage={name}")["quotas"]:
            argosy("account", "quota", "rescan", f"--storage={name}")
        if not folder and COMPLETE in snapshot.tags:
            argosy("storage", "confirm-files", name)
            storage.clean_staging(UNFINISHED)
        print(f"restored {len(files)} files to {name}:/{folder} from the backup of {snapshot.time.isoformat()}")

    def has_survived(self, name):
        storage = self.open(name)
        if storage.has(f"{STAGING}/{UNFINISHED}"):
            return False
        has_files = any(not entry.is_folder for entry in storage.entries())
        return wait_until(lambda: not cluster.lacks_files(name), SEARCH_TIMEOUT if has_files else 0, 1)

    def restore_lost_storages(self):
        """Leaves the other storages alone, because files that were deleted on purpose would return."""
        for name in self.specs:
            if not complete(self.snapshots, f"storage={name}"):
                print(f"warning: storage {name} has no complete backup; see `argosy-file-backup list`")
            elif self.has_survived(name):
                print(f"storage {name} has its files, and was left unchanged")
            else:
                self.restore_folder(name, "")
