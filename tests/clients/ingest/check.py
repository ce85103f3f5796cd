"""Reads a destination as a consumer would, and checks that it has exactly what its commit markers list.

Usage: check.py FOLDER | check.py ENDPOINT BUCKET
Prints the topic and the start of the payload of every record, as JSON.
"""

import hashlib
import json
import pathlib
import re
import struct
import sys

import pyarrow as pa
import pyarrow.parquet as pq


def of_folder(folder):
    files = (path for path in pathlib.Path(folder).rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


def of_bucket(endpoint, bucket):
    from bucket import client

    s3 = client(endpoint)
    objects = {}
    for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket):
        for key in (listed["Key"] for listed in page.get("Contents", [])):
            found = s3.get_object(Bucket=bucket, Key=key)
            objects[key] = found["Body"].read()
            assert ("-" in found["ETag"]) == (len(objects[key]) > 8 << 20), f"{key}: only large objects have parts"
            if key.endswith(".wal.zst"):
                source = key.rsplit("/", 1)[1].removesuffix(".zst")
                assert found["ContentType"] == "application/zstd", found
                assert found["Metadata"] == {"sha256": hashlib.sha256(objects[key]).hexdigest(), "source": source}, found
    return objects


def frames(compressed):
    segment, at = pa.input_stream(pa.py_buffer(compressed), compression="zstd").read(), 0
    while at < len(segment):
        length, _, kind, time = struct.unpack_from(">IIBQ", segment, at)
        payload, topic = segment[at + 17 : at + length], None
        if kind == 3:
            end = 2 + int.from_bytes(payload[:2], "big")
            topic, payload = payload[2:end].decode(), payload[end:]
        yield {"timestamp_ms": time, "format": kind, "topic": topic, "payload": payload}
        at += length
    assert at == len(segment)


def is_json(text):
    try:
        json.loads(text.decode())
    except ValueError:
        return False
    return True


def records(frame):
    lines = [line.removesuffix(b"\r") for line in frame["payload"].split(b"\n") if line.strip()]
    if is_json(frame["payload"]) or not lines or not all(map(is_json, lines)):
        return [frame]
    return [{**frame, "payload": line} for line in lines]


objects = of_folder(sys.argv[1]) if len(sys.argv) == 2 else of_bucket(*sys.argv[1:])
markers = sorted(key for key in objects if re.search(r"local/node-\d+/\d+/commits/seg-\d{8}\.json$", key))
listed, found = list(markers), []
for marker in (json.loads(objects[key]) for key in markers):
    kinds = {}
    for artifact in marker["artifacts"]:
        content = kinds[artifact["kind"]] = objects[artifact["key"]]
        listed.append(artifact["key"])
        assert (len(content), hashlib.sha256(content).hexdigest()) == (artifact["bytes"], artifact["sha256"]), artifact
        if artifact["key"].endswith(".parquet"):
            metadata = pq.read_metadata(pa.BufferReader(content))
            assert (metadata.num_rows, metadata.num_row_groups) == (artifact["rows"], 1), artifact
            assert metadata.row_group(0).column(0).compression == "ZSTD"
    all_frames = list(frames(kinds["segment"]))
    expected = [record for frame in all_frames for record in records(frame)]
    # A thread of Arrow that frees a Python buffer while the interpreter exits aborts the process.
    table = pq.ParquetFile(pa.BufferReader(kinds["parquet"]), pre_buffer=False).read(use_threads=False)
    assert table.to_pylist() == expected, marker
    assert (marker["frames"], marker["records"]) == (len(all_frames), len(expected)), marker
    times = [frame["timestamp_ms"] for frame in all_frames]
    assert (marker["first_timestamp_ms"], marker["last_timestamp_ms"]) == (min(times), max(times)), marker
    found += [[record["topic"], record["payload"][:100].decode(errors="replace")] for record in expected]
assert sorted(listed) == sorted(objects), set(listed) ^ set(objects)
print(json.dumps(found))
