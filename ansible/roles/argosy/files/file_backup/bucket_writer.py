"""Adds files to a bucket without replacing a file that a client, a job or an administrator writes meanwhile.

Garage has no conditional writes, but of two writes to a key it keeps the one that *began* last. So a multipart upload is begun
first, as a reservation that yields to every later write, and it is completed only if no earlier write has appeared.
A multipart upload cannot be empty, so empty files are written behind a fence instead.
"""

import contextlib
import hashlib
import secrets
import time
from datetime import datetime

import fence
from botocore.exceptions import ClientError
from programs import Failure, garage
from storages import STAGING, TEMPORARY_PREFIX

# Seconds until a write that has begun is recorded in Garage or has failed: Argosy's response timeout, and the skew of clocks.
SETTLE_TIME = 25
# Seconds after which Argosy no longer waits for a write that Garage has recorded.
MAX_WRITE_TIME = 16 * 60
MIN_PART_BYTES = 8 << 20
MAX_PARTS = 10_000


class BucketWriter:
    """Adds the files of the folder `source`. `reserve` and `fenced` must be followed by `settle`."""

    def __init__(self, bucket, source):
        self.bucket = bucket
        self.s3 = bucket.s3
        self.source = source
        self.reservations = {}
        self.fenced_s3 = None

    def address(self, path):
        return {"Bucket": self.bucket.bucket, "Key": self.bucket.prefix + path}

    def begin(self, path):
        address = self.address(path)
        return {**address, "UploadId": self.s3.create_multipart_upload(**address)["UploadId"]}

    def complete(self, upload, etags):
        parts = [{"PartNumber": number, "ETag": etag} for number, etag in enumerate(etags, 1)]
        self.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})

    def reserve(self, entry):
        self.reservations[entry.path] = self.begin(entry.path)

    @contextlib.contextmanager
    def fenced(self):
        with fence.only_writer(self.bucket.id) as key:
            self.fenced_s3 = self.bucket.client(key)
            yield

    def settle(self):
        time.sleep(SETTLE_TIME)

    def is_free(self, path):
        """Returns whether a reserved name is unused. Fails if it is being written, because that write may still fail."""
        key = self.bucket.prefix + path
        versions = garage("InspectObject", {"bucketId": self.bucket.id, "key": key})["versions"]
        oldest = time.time() - MAX_WRITE_TIME
        writes = {item["uuid"] for item in versions if item["uploading"] and datetime.fromisoformat(item["timestamp"]).timestamp() > oldest}
        # On Garage, Argosy completes multipart uploads only in the staging folder, so these publish nothing.
        listed = self.s3.list_multipart_uploads(Bucket=self.bucket.bucket, Prefix=key).get("Uploads", [])
        if self.bucket.has(path):
            return False
        if writes - {upload["UploadId"] for upload in listed}:
            raise Failure("a file with that name is being written")
        return True

    def stage(self, entry, temporary, part_bytes):
        if (self.source / entry.path).is_symlink():
            raise Failure("a bucket cannot hold a symbolic link")
        upload = self.begin(temporary)
        expected = hashlib.sha256()
        etags = []
        with open(self.source / entry.path, "rb") as content:
            while part := content.read(part_bytes):
                expected.update(part)
                etags.append(self.s3.upload_part(**upload, PartNumber=len(etags) + 1, Body=part)["ETag"])
        self.complete(upload, etags)
        # Garage acknowledges a block that it has failed to write.
        stored = hashlib.sha256()
        for chunk in self.s3.get_object(**self.address(temporary))["Body"].iter_chunks(1 << 20):
            stored.update(chunk)
        if stored.digest() != expected.digest():
            raise Failure("Garage has stored other content; check its disks")

    def copy(self, entry, upload):
        temporary = f"{STAGING}/{TEMPORARY_PREFIX}{secrets.token_hex(8)}"
        part_bytes = max(MIN_PART_BYTES, entry.size // MAX_PARTS + 1)
        self.stage(entry, temporary, part_bytes)
        etags = []
        # The same parts consist of the same blocks, which have been verified.
        for start in range(0, entry.size, part_bytes):
            last = min(start + part_bytes, entry.size) - 1
            part = {"PartNumber": len(etags) + 1, "CopySource": self.address(temporary), "CopySourceRange": f"bytes={start}-{last}"}
            etags.append(self.s3.upload_part_copy(**upload, **part)["CopyPartResult"]["ETag"])
        self.complete(upload, etags)
        self.s3.delete_object(**self.address(temporary))

    def add(self, entry):
        """Creates a reserved file, complete or not at all, unless its name is taken."""
        upload = self.reservations.pop(entry.path)
        if not self.is_free(entry.path):
            # A later write has removed the reservation already.
            with contextlib.suppress(ClientError):
                self.s3.abort_multipart_upload(**upload)
        elif entry.size == 0:
            self.fenced_s3.put_object(**self.address(entry.path))
        else:
            try:
                self.copy(entry, upload)
            except ClientError as error:
                if error.response["Error"]["Code"] not in ("NoSuchUpload", "NoSuchKey") or not self.bucket.has(entry.path):
                    raise

    def add_folder(self, entry):
        self.s3.put_object(**self.address(f"{entry.path}/"))
