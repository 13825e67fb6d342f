"""The two kinds of storage: a folder, and a bucket on this host's Garage. Files are copied as they are stored."""

import contextlib
import errno
import os
import secrets
import shutil
import stat
from collections import namedtuple
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from programs import Failure, garage, mount

# Has only unfinished uploads, probes and the identity of the folder, none of which may be restored.
STAGING = ".argosy-staging"
# Exists in the staging folder while the whole storage is being restored.
UNFINISHED = "unfinished-restore"
TEMPORARY_PREFIX = "restore-"
# The address at which the role makes Argosy use Garage.
GARAGE_ENDPOINT = "http://127.0.0.1:3900"
# Leaves room for a mount point within PATH_MAX. A client can make a path of any length by moving folders.
MAX_PATH_BYTES = 3500

# `changed` is in seconds since 1970. Clients cannot set it.
Entry = namedtuple("Entry", "path is_folder size changed")


@contextlib.contextmanager
def unless_replaced():
    """Ignores that a client has deleted a part of a path, or has put a file or a link in its place."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            raise


def walk(root, start=""):
    """Yields the folders, files and links below `start`, each folder before its entries. Follows no link."""
    os.stat(root)
    folders = [start]
    too_long = None
    while folders:
        folder = folders.pop()
        with unless_replaced():
            for name in sorted(set(os.listdir(root / folder)) - {STAGING}):
                path = os.path.join(folder, name)
                if len(os.fsencode(path)) > MAX_PATH_BYTES:
                    too_long = path
                    continue
                with unless_replaced():
                    found = os.lstat(root / path)
                    if stat.S_ISDIR(found.st_mode):
                        folders.append(path)
                    if stat.S_IFMT(found.st_mode) in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK):
                        yield Entry(path, stat.S_ISDIR(found.st_mode), found.st_size, found.st_ctime)
    if too_long:
        print(f"warning: paths of more than {MAX_PATH_BYTES} bytes are left out; one starts with {too_long[:200]!a}")


def is_supported(spec):
    return not spec.get("read_only") and (spec["type"] == "posix" or spec.get("endpoint") == GARAGE_ENDPOINT)


def open_storage(spec):
    return Folder(spec) if spec["type"] == "posix" else Bucket(spec)


class Folder:
    """A storage on a file system. Clients can put links in it, so changes are made through descriptors."""

    restic_options = []
    reports_every_error = True

    def __init__(self, spec):
        self.root = Path(spec["root"])
        self.generation = self.read_generation()
        # The node's user, whose number may differ on new machines.
        self.owner = os.lstat(self.root / STAGING)

    def read_generation(self):
        try:
            return (self.root / STAGING / "generation").read_bytes()
        except (FileNotFoundError, PermissionError) as error:
            raise Failure(f"{self.root} is not mounted, or root may not read it: {error}") from error

    @contextlib.contextmanager
    def opened(self):
        yield self.root
        if self.read_generation() != self.generation:
            raise Failure(f"{self.root} was replaced during the backup")

    def entries(self):
        return walk(self.root)

    def has(self, path):
        return os.path.lexists(self.root / path)

    def free_bytes(self):
        return shutil.disk_usage(self.root).free

    @contextlib.contextmanager
    def folder(self, path):
        descriptor = os.open(self.root, os.O_DIRECTORY)
        try:
            # A path can have more parts than a process may have descriptors.
            for name in Path(path).parts:
                parent = descriptor
                descriptor = os.open(name, os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
                os.close(parent)
            yield descriptor
        finally:
            os.close(descriptor)

    def mark_unfinished(self):
        with self.folder(STAGING) as staging:
            os.close(os.open(UNFINISHED, os.O_CREAT | os.O_NOFOLLOW, 0o600, dir_fd=staging))
            os.fsync(staging)

    def clean_staging(self, prefix):
        with self.folder(STAGING) as staging:
            for name in os.listdir(staging):
                if name.startswith(prefix):
                    is_folder = stat.S_ISDIR(os.lstat(name, dir_fd=staging).st_mode)
                    (os.rmdir if is_folder else os.unlink)(name, dir_fd=staging)

    def copy_attributes(self, source, descriptor, mode_mask):
        found = source.lstat()
        os.fchown(descriptor, self.owner.st_uid, self.owner.st_gid)
        # WebDAV properties.
        for name in os.listxattr(source):
            try:
                if name.startswith("user."):
                    os.setxattr(descriptor, name, os.getxattr(source, name))
            except OSError as error:
                if error.errno != errno.ENOTSUP:
                    raise
        os.fchmod(descriptor, found.st_mode & mode_mask)
        os.utime(descriptor, ns=(found.st_atime_ns, found.st_mtime_ns))
        os.fsync(descriptor)

    def add(self, source, entry):
        """Creates an entry, complete or not at all, unless its name is taken."""
        parent_path, name = os.path.split(entry.path)
        temporary = TEMPORARY_PREFIX + secrets.token_hex(8)
        with self.folder(parent_path) as parent, self.folder(STAGING) as staging, contextlib.suppress(FileExistsError):
            if entry.is_folder:
                os.mkdir(temporary, dir_fd=staging)
                with self.folder(f"{STAGING}/{temporary}") as created:
                    self.copy_attributes(source, created, 0o3777)
                # A folder can replace nothing but an empty folder.
                if not self.has(entry.path):
                    os.rename(temporary, name, src_dir_fd=staging, dst_dir_fd=parent)
            elif source.is_symlink():
                os.symlink(os.readlink(source), name, dir_fd=parent)
            else:
                descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=staging)
                with open(descriptor, "wb") as output, open(source, "rb") as content:
                    shutil.copyfileobj(content, output)
                    output.flush()
                    self.copy_attributes(source, descriptor, 0o777)
                os.link(temporary, name, src_dir_fd=staging, dst_dir_fd=parent, follow_symlinks=False)
                os.unlink(temporary, dir_fd=staging)
            os.fsync(parent)


class Bucket:
    """A storage on Garage. A folder is a common prefix, or an empty object whose key ends with a slash."""

    restic_options = ["--ignore-inode"]
    # rclone leaves out the keys that it cannot show as files, and can cut off a file that was replaced after the listing.
    reports_every_error = False

    def __init__(self, spec):
        self.bucket = spec["bucket"]
        self.prefix = f"{spec.get('prefix') or ''}/".lstrip("/").replace("//", "/")
        self.region = spec["region"]
        key = garage("GetKeyInfo", {"id": spec["access_key_id"], "showSecretKey": True})
        ids = [item["id"] for item in key["buckets"] if self.bucket in item["globalAliases"] + item["localAliases"]]
        if not ids:
            raise Failure(f"the storage's key has no access to the bucket {self.bucket}")
        self.id = ids[0]
        self.s3 = self.client(key)
        self.environment = {
            "NO_PROXY": "*",
            "AWS_CA_BUNDLE": "",
            "RCLONE_CONFIG": "/dev/null",
            "RCLONE_S3_PROVIDER": "Other",
            "RCLONE_S3_ENDPOINT": GARAGE_ENDPOINT,
            "RCLONE_S3_REGION": spec["region"],
            "RCLONE_S3_ACCESS_KEY_ID": key["accessKeyId"],
            "RCLONE_S3_SECRET_ACCESS_KEY": key["secretAccessKey"],
            "RCLONE_S3_LIST_VERSION": "2",
            "RCLONE_S3_LIST_URL_ENCODE": "true",
            # This is rclone's internal encoding, so that it converts no name.
            "RCLONE_S3_ENCODING": "Slash,Del,Ctl,Dot",
        }

    def client(self, key):
        credentials = {"aws_access_key_id": key["accessKeyId"], "aws_secret_access_key": key["secretAccessKey"]}
        return boto3.client("s3", self.region, endpoint_url=GARAGE_ENDPOINT, config=Config(proxies={}), **credentials)

    def opened(self):
        # restic refuses a folder that has no entry.
        self.s3.put_object(Bucket=self.bucket, Key=f"{self.prefix}{STAGING}/")
        # Each file is read with one request.
        whole_files = ["--vfs-read-chunk-size=0", "--async-read=false"]
        options = ["--read-only", "--use-server-modtime", *whole_files]
        # With `mount`, the rclone of Debian 12 fails requests for extended attributes, and restic then skips every file.
        return mount(["rclone", "mount2", *options, f":s3:{self.bucket}/{self.prefix}"], self.environment)

    def objects(self, prefix):
        for page in self.s3.get_paginator("list_objects_v2").paginate(Bucket=self.bucket, Prefix=self.prefix + prefix):
            yield from page.get("Contents", [])

    def entries(self):
        for item in self.objects(""):
            path = item["Key"].removeprefix(self.prefix).removesuffix("/")
            # Argosy does not serve the others.
            if {"", ".", "..", STAGING}.isdisjoint(path.split("/")):
                yield Entry(path, item["Key"].endswith("/"), item["Size"], item["LastModified"].timestamp())

    def has(self, path):
        # A listing can still have a file that was deleted.
        try:
            self.s3.head_object(Bucket=self.bucket, Key=self.prefix + path)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] != 404:
                raise
            return "Contents" in self.s3.list_objects_v2(Bucket=self.bucket, Prefix=f"{self.prefix}{path}/", MaxKeys=1)
        return True

    def free_bytes(self):
        """Returns how much fits if every host fills like the fullest."""
        disks = [node["dataPartition"] for node in garage("GetClusterStatus")["nodes"] if node.get("dataPartition")]
        return min((disk["available"] for disk in disks), default=0) * max(1, len(disks) // 3)

    def mark_unfinished(self):
        self.s3.put_object(Bucket=self.bucket, Key=f"{self.prefix}{STAGING}/{UNFINISHED}")

    def clean_staging(self, prefix):
        for item in self.objects(f"{STAGING}/{prefix}"):
            self.s3.delete_object(Bucket=self.bucket, Key=item["Key"])
