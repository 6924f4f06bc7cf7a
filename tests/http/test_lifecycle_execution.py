"""Lifecycle rules take effect on a whole node: configured through S3, carried out by its jobs, and seen by its readers."""

from __future__ import annotations

import base64
import hashlib
import random
import re

from objstore.model.instant import MS_PER_DAY
from objstore.testing.process.due_actions import run_due_actions

ENCRYPTED = (("x-amz-server-side-encryption", "AES256"),)


async def configure(web, subresource, document, path="/box", query=()):
    digest = base64.b64encode(hashlib.md5(document.encode()).digest()).decode()
    headers = (("content-md5", digest),)
    answer = await web.ask("PUT", path, ((subresource, ""), *query), headers, document.encode())
    assert answer.status == 200, answer.body


async def set_rule(web, actions, condition=""):
    rule = f"<Rule><Filter>{condition}</Filter><Status>Enabled</Status>{actions}</Rule>"
    await configure(web, "lifecycle", f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>")


async def set_versioning(web, status):
    document = f"<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
    await configure(web, "versioning", document)


async def advance(web, days):
    web.clock.at += int(days * MS_PER_DAY)
    await run_due_actions(web.node)


async def listed(web, subresource="versions"):
    """Return the kind and the key of each row of a listing."""
    body = (await web.ask("GET", "/box", ((subresource, ""),))).body.decode()
    return re.findall(r"<(Version|DeleteMarker|Upload)>.*?<Key>(.*?)</Key>", body)


async def start_upload(web, key, headers=()):
    return (await web.ask("POST", f"/box/{key}", (("uploads", ""),), headers)).element("UploadId")


async def put_part(web, key, upload_id, number, body):
    query = (("partNumber", str(number)), ("uploadId", upload_id))
    etag = (await web.ask("PUT", f"/box/{key}", query, body=body)).headers["etag"]
    return f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"


def test_objects_expire_by_all_of_their_tags_and_their_own_age(run):
    async def story(web):
        both, one = (("x-amz-tagging", "a=1&b=2&c=3"),), (("x-amz-tagging", "a=1"),)
        for key, tags in {"both": both, "one": one, "untagged": both, "again": both}.items():
            await web.ask("PUT", f"/box/{key}", (), tags, b"same")
        tags = "<Tag><Key>a</Key><Value>1</Value></Tag><Tag><Key>b</Key><Value>2</Value></Tag>"
        await set_rule(web, "<Expiration><Days>3</Days></Expiration>", f"<And>{tags}</And>")
        await advance(web, 3)
        assert (await web.ask("GET", "/box/both")).status == 200
        await web.ask("PUT", "/box/again", (), both, b"same")
        await web.ask("DELETE", "/box/untagged", (("tagging", ""),))
        await advance(web, 1)
        assert (await web.ask("GET", "/box/both")).status == 404
        assert [key for _, key in await listed(web)] == ["again", "one", "untagged"]
        await configure(web, "tagging", f"<Tagging><TagSet>{tags}</TagSet></Tagging>", "/box/one")
        await advance(web, 0)
        await web.ask("DELETE", "/box", (("lifecycle", ""),))
        await advance(web, 100)
        assert [key for _, key in await listed(web)] == ["again", "untagged"]

    run(story)


def test_a_versioned_key_disappears_step_by_step(run):
    async def story(web):
        await set_versioning(web, "Enabled")
        for _ in range(3):
            await web.ask("PUT", "/box/k", body=b"v")
        await set_rule(web, "<Expiration><Days>1</Days></Expiration>")
        await advance(web, 50)
        assert [kind for kind, _ in await listed(web)] == ["DeleteMarker", *["Version"] * 3]
        noncurrent = "<NoncurrentVersionExpiration><NoncurrentDays>5</NoncurrentDays></NoncurrentVersionExpiration>"
        markers = (
            "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"
        )
        await set_rule(web, markers + noncurrent)
        await advance(web, 0)
        assert [kind for kind, _ in await listed(web)] == ["DeleteMarker", "Version"]
        await advance(web, 6)
        assert await listed(web) == []
        await web.ask("DELETE", "/box/never-written")
        await advance(web, 0)
        assert await listed(web) == []

    run(story)


def test_expiry_under_suspended_versioning_keeps_earlier_versions(run):
    async def story(web):
        await set_versioning(web, "Enabled")
        kept = (await web.ask("PUT", "/box/k", body=b"kept")).headers["x-amz-version-id"]
        await set_versioning(web, "Suspended")
        await web.ask("PUT", "/box/k", body=b"null")
        await set_rule(web, "<Expiration><Days>1</Days></Expiration>")
        await advance(web, 2)
        assert await listed(web) == [("DeleteMarker", "k"), ("Version", "k")]
        assert (await web.ask("GET", "/box/k", (("versionId", kept),))).body == b"kept"

    run(story)


def test_uploads_stay_until_a_rule_asks(run):
    async def story(web):
        for key in ("tmp/a", "b"):
            await put_part(web, key, await start_upload(web, key), 1, b"part")
        await advance(web, 1000)
        assert len(await listed(web, "uploads")) == 2
        abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>7</DaysAfterInitiation></AbortIncompleteMultipartUpload>"
        await set_rule(web, abort, "<Prefix>tmp/</Prefix>")
        await start_upload(web, "tmp/later")
        await advance(web, 7)
        assert [key for _, key in await listed(web, "uploads")] == ["b", "tmp/later"]
        await advance(web, 1)
        assert await listed(web, "uploads") == [("Upload", "b")]

    run(story)


def test_idle_uploads_are_aborted_counting_from_their_last_part(run):
    async def story(web):
        await start_upload(web, "idle")
        active = await start_upload(web, "active")
        await advance(web, 0.9)
        await put_part(web, "active", active, 1, b"part")
        await advance(web, 0.9)
        assert await listed(web, "uploads") == [("Upload", "active")]
        await advance(web, 0.2)
        assert await listed(web, "uploads") == []
        (job,) = (job for job in web.node.jobs if job.name == "idle-uploads")
        assert (await job.status()).done == 2

    run(story, abort_idle_uploads_s=86_400.0)


def test_transitions_change_the_stored_bytes_and_nothing_else(run, tmp_path):
    """On three drives, the standard classes keep three copies, and REDUCED_REDUNDANCY two data shards and one parity shard."""
    data = random.Random(1).randbytes(5 << 20)
    bodies = {
        "inline": b"small",
        "plain": data[:900_000],
        "encrypted": data[:700_001],
        "parts": data + b"tail",
    }

    async def story(web):
        async def state():
            classes, facts = set(), []
            for key, body in bodies.items():
                answer = await web.ask("GET", f"/box/{key}")
                assert answer.body == body
                classes.add(answer.headers.get("x-amz-storage-class", "STANDARD"))
                facts += [
                    answer.headers[name] for name in ("etag", "last-modified", "x-amz-version-id")
                ]
            (collector,) = (job for job in web.node.jobs if job.name == "garbage-collector")
            await collector.work()
            stored = sum(
                path.stat().st_size for path in tmp_path.glob("d*/shards/**/*") if path.is_file()
            )
            return classes, facts, round(stored / sum(map(len, bodies.values())), 1)

        await set_versioning(web, "Enabled")
        for key in ("inline", "plain"):
            await web.ask("PUT", f"/box/{key}", body=bodies[key])
        await web.ask("PUT", "/box/encrypted", (), ENCRYPTED, bodies["encrypted"])
        upload = await start_upload(web, "parts", ENCRYPTED)
        parts = [await put_part(web, "parts", upload, *part) for part in ((1, data), (2, b"tail"))]
        document = f"<CompleteMultipartUpload>{''.join(parts)}</CompleteMultipartUpload>"
        await web.ask("POST", "/box/parts", (("uploadId", upload),), body=document.encode())
        steps = {"REDUCED_REDUNDANCY": (30, 1.5), "STANDARD_IA": (60, 3.0), "GLACIER_IR": (90, 3.0)}
        actions = "".join(
            f"<Transition><Days>{days}</Days><StorageClass>{name}</StorageClass></Transition>"
            for name, (days, _) in steps.items()
        )
        await set_rule(web, actions, "<ObjectSizeGreaterThan>0</ObjectSizeGreaterThan>")
        classes, facts, factor = await state()
        assert (classes, factor) == ({"STANDARD"}, 3.0)
        for name, (_, factor) in steps.items():
            await advance(web, 31)
            assert await state() == ({name}, facts, factor)

    run(story, directories=3)


def test_transitions_keep_copies_shared(run, tmp_path):
    body = random.Random(1).randbytes(900_000)

    async def story(web):
        await web.ask("PUT", "/box/source", body=body)
        for number in range(5):
            await web.ask("PUT", f"/box/copy-{number}", (), [("x-amz-copy-source", "box/source")])
        action = "<Days>1</Days><StorageClass>REDUCED_REDUNDANCY</StorageClass>"
        await set_rule(web, f"<Transition>{action}</Transition>")
        await advance(web, 2)
        await next(job for job in web.node.jobs if job.name == "garbage-collector").work()
        files = {path.stat().st_ino: path.stat().st_size for path in tmp_path.glob("d*/shards/*/*")}
        assert round(sum(files.values()) / len(body), 1) == 1.5
        assert (await web.ask("GET", "/box/copy-4")).body == body

    run(story, directories=3)
