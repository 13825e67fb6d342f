"""Makes Garage refuse the writes of all other keys to a bucket.

The only key that may write meanwhile has the other keys in its name, so that any node can remove the fence after a crash.
"""

import contextlib

from programs import garage

KEY_NAME = "argosy-restore"


def set_writable(bucket_id, key_id, is_writable):
    request = {"bucketId": bucket_id, "accessKeyId": key_id, "permissions": {"write": True}}
    garage("AllowBucketKey" if is_writable else "DenyBucketKey", request)


def remove(bucket_id, writers=()):
    """Removes every fence of a bucket. A restore that relies on one of them fails."""
    keys = {key["id"]: key["name"].split() for key in garage("ListKeys")}
    fences = {key_id: words[2:] for key_id, words in keys.items() if words[:2] == [KEY_NAME, bucket_id]}
    for key_id in fences:
        set_writable(bucket_id, key_id, False)
    for key_id in set(writers).union(*fences.values()) & (keys.keys() - fences.keys()):
        set_writable(bucket_id, key_id, True)
    for key_id in fences:
        garage("DeleteKey", {"id": key_id})


@contextlib.contextmanager
def only_writer(bucket_id):
    """Yields the key that may write. Requests that Garage has already accepted continue."""
    writers = [key["accessKeyId"] for key in garage("GetBucketInfo", {"id": bucket_id})["keys"] if key["permissions"]["write"]]
    try:
        key = garage("CreateKey", {"name": " ".join([KEY_NAME, bucket_id, *writers])})
        set_writable(bucket_id, key["accessKeyId"], True)
        for key_id in writers:
            set_writable(bucket_id, key_id, False)
        yield key
    finally:
        remove(bucket_id, writers)
