"""Generates the journal of a former member, whose events cover `seconds` from the Unix time `start`."""

import hashlib
import random
import re
import time

JOURNAL, SEGMENT_EVENTS = "former-0123456789ab", 90_000
LINE = ('{"id":"%s-%d","time":"%s.%03d+00:00","node":"former","number":%d,"event":"%s","severity":"info",'
        '"outcome":"success","reason_code":"ok","account":"%s","groups":["partners"],"peer":"10.%d.%d.7:50000",'
        '"service":"sftp","protocol":"sftp","session":"%032x","bytes":4096,"size":4096,"duration_us":2500,"path":"%s",'
        '"storage":"files","storage_path":"/%s%s","sha256":"%s","prev_hash":"%s"')


def generate(folder, count, start, seconds):
    """Writes a valid journal. Half of its events are uploads by `busy`; the rest belong to 1,000 other accounts."""
    folder.mkdir(parents=True)
    rng, previous = random.Random(1), "0" * 64
    for first in range(1, count + 1, SEGMENT_EVENTS):
        lines = []
        for sequence in range(first, min(first + SEGMENT_EVENTS, count + 1)):
            user = 0 if sequence % 2 else rng.randrange(1, 1001)
            account = "user%d" % user if user else "busy"
            number, event = (21, "file-downloaded") if sequence % 4 == 0 else (34, "file-arrived")
            if sequence % 100_000 == 1:
                number, event = 24, "file-deleted"
            at, path = start + sequence * seconds / count, "/inbox/INV-%08d.csv" % sequence
            line = LINE % (JOURNAL, sequence, time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(at)), at % 1 * 1000,
                           number, event, account, user // 256, user % 256, sequence // 20, path, account, path,
                           previous, previous)
            previous = hashlib.sha256(line.encode()).hexdigest()
            lines.append('%s,"hash":"%s"}\n' % (line, previous))
        (folder / ("events-%020d.jsonl" % first)).write_text("".join(lines))


def generate_files(folder, count, start, seconds):
    """Writes a valid journal with three events for each file, from its upload to the archive. One file in 1,000 fails."""
    folder.mkdir(parents=True)
    rng, previous = random.Random(1), "0" * 64
    for first in range(0, count, SEGMENT_EVENTS):
        lines = []
        for number in range(first, min(first + SEGMENT_EVENTS, count), 3):
            at, account = start + number * seconds / count, "user%d" % rng.randrange(1, 1001) if number % 6 else "busy"
            path = "/%s/INV-%08d.csv" % (account, number // 3)
            common = ('"time":"%s.%03d+00:00","node":"former","severity":"info","outcome":"success","account":"%s","sender":"%s",'
                      '"tracking_id":"%08x%s","size":4096,"sha256":"%s","storage":"files","path":"%s"') % (
                time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(at)), at % 1 * 1000, account, account, int(at), previous[:12], previous, path)
            transfer = '"transfer":"push%d","destinations":["erp:/in"]' % (number // 3 % 20)
            session = '"peer":"192.0.2.7:1","service":"sftp","protocol":"sftp","session":"%032x","bytes":4096,"duration_us":1' % number
            events = ['"file-arrived","via":"upload","storage_path":"%s","pending":[{%s}],%s' % (path, transfer, session),
                      '"transfer-delivered",%s,"destination":"erp:/in","target_storage":"erp","target":"/in%s"' % (transfer, path),
                      '"transfer-completed",%s,"action":"archived","target_storage":"archive","target":"%s"' % (transfer, path)]
            if rng.randrange(1000) == 0:
                events[1:] = ['"transfer-%s",%s,"reason":"denied","attempts":1,"retry_at":"2027-01-01T00:00:00Z"' % (name, transfer) for name in ("retrying", "failed")]
            for sequence, event in enumerate(events, number + 1):
                line = '{"id":"%s-%d",%s,"event":%s,"prev_hash":"%s"' % (JOURNAL, sequence, common, event, previous)
                previous = hashlib.sha256(line.encode()).hexdigest()
                lines.append('%s,"hash":"%s"}\n' % (line, previous))
        (folder / ("events-%020d.jsonl" % (first + 1))).write_text("".join(lines))


def index_lag(cluster):
    """Returns the number of events that the first node has not indexed yet."""
    metrics = cluster.request("GET", "/metrics")[1].decode()
    return float(re.search(r"^argosy_audit_index_lag_events (\S+)$", metrics, re.MULTILINE).group(1))
