"""Adds files to a bucket without replacing a file that a client, a job or an administrator writes meanwhile.

Garage has no conditional writes, but of two writes to a key it keeps the one that *began* last. So a multipart upload is begun
first, as a reservation that yields to every later write, and it is completed only if no earlier write has appeared.
A multipart upload cannot be empty, so empty files are written behind a fence instead.

Two requests can destroy the existing version of a key in Garage, and are never sent: a PUT with content, which may be
interrupted, and the abort of an upload whose completion was attempted.
"""

import contextlib
import time
from datetime import datetime

import fence
from botocore.exceptions import ClientError
from programs import Failure, garage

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

    def reserve(self, entry):
        address = self.address(entry.path)
        self.reservations[entry.path] = {**address, "UploadId": self.s3.create_multipart_upload(**address)["UploadId"]}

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

    def send_parts(self, entry, upload):
        if (self.source / entry.path).is_symlink():
            raise Failure("a bucket cannot hold a symbolic link")

        part_bytes = max(MIN_PART_BYTES, entry.size // MAX_PARTS + 1)
        parts = []
        with open(self.source / entry.path, "rb") as content:
            while part := content.read(part_bytes):
                number = len(parts) + 1
                parts.append({"PartNumber": number, "ETag": self.s3.upload_part(**upload, PartNumber=number, Body=part)["ETag"]})
        return parts

    def complete(self, upload, parts):
        try:
            self.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        except ClientError as error:
            # An earlier attempt may have reached a single site. The file is then visible, but not durable.
            if error.response["ResponseMetadata"].get("RetryAttempts"):
                raise Failure(f"Garage has not confirmed it ({error}); run `garage repair --all-nodes --yes tables`") from error
            raise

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
                self.complete(upload, self.send_parts(entry, upload))
            except ClientError as error:
                if error.response["Error"]["Code"] not in ("NoSuchUpload", "NoSuchKey") or not self.bucket.has(entry.path):
                    raise

    def add_folder(self, entry):
        self.s3.put_object(**self.address(f"{entry.path}/"))
