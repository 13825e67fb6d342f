"""Uploads a file with tuspy, drops the connection mid-request, and resumes on another node at the reported offset."""

import base64
import io
import time
from unittest import mock

from requests import Session
from tusclient.client import TusClient
from tusclient.exceptions import TusCommunicationError, TusUploadFailed

from client import ARGS, check, check_equal, expect_error

# Bytes per request.
CHUNK_SIZE = 4 << 20
# Maximum time for the first node to detect the disconnect.
DISCONNECT_TIMEOUT_SECONDS = 20


class InterruptedBody(io.BytesIO):
    """A request body that fails with a connection error after half of it has been read."""

    def read(self, size=-1):
        if self.tell() >= len(self.getbuffer()) // 2:
            raise OSError("simulated connection loss")
        return super().read(size)


def interrupt_second_chunk(send):
    """Returns a replacement for `send`, the method by which a session sends a request."""

    def request(session, method, url, data=None, **options):
        if options["headers"].get("upload-offset") == str(CHUNK_SIZE):
            data = InterruptedBody(data if isinstance(data, bytes) else data.read())
        return send(session, method, url, data=data, **options)

    return request


def resume(client, url):
    """Returns an uploader for `url`, retrying while the interrupted request still locks the upload (423)."""
    deadline = time.monotonic() + DISCONNECT_TIMEOUT_SECONDS
    while True:
        try:
            return client.uploader(ARGS["file"], url=url, chunk_size=CHUNK_SIZE, upload_checksum=True)
        except TusCommunicationError as error:
            check(
                error.status_code == 423 and time.monotonic() < deadline, "cannot resume: status %s" % error.status_code
            )
            time.sleep(0.05)


credentials = base64.b64encode(("%s:%s" % (ARGS["account"], ARGS["password"])).encode()).decode()
first, second = [TusClient(url, headers={"Authorization": "Basic " + credentials}) for url in ARGS["urls"]]
with open(ARGS["file"], "rb") as file:
    source = io.BytesIO(file.read())
interrupted = first.uploader(file_stream=source, chunk_size=CHUNK_SIZE, metadata={"path": ARGS["path"]})
with mock.patch.object(Session, "request", interrupt_second_chunk(Session.request)):
    expect_error(interrupted.upload, "an interrupted request", TusUploadFailed)
check_equal(interrupted.offset, CHUNK_SIZE, "offset acknowledged before the interruption")
resumed = resume(second, "%s/%s" % (second.url, interrupted.url.rsplit("/", 1)[1]))
check(CHUNK_SIZE <= resumed.offset < 2 * CHUNK_SIZE, "unexpected resume offset %d" % resumed.offset)
resumed.upload()
check_equal(resumed.offset, len(source.getbuffer()), "final offset")
