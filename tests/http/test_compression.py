"""Compression in the assembled node: clients cannot tell, the drives hold less, and the job changes only the stored form."""

from __future__ import annotations

import asyncio
import hashlib
import json
from contextlib import suppress
from functools import partial
from itertools import product
from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from objstore.compression import frames
from objstore.config.minio.variables import MinioVariables
from objstore.encryption.cipher import ChunkCipher
from objstore.integrity.store_check import check_store
from objstore.jobs.buckets import compress
from objstore.model.errors import DriveUnavailable
from objstore.model.limits import KIB, MIB
from objstore.replication import erasure_code_choice as layouts
from objstore.replication.scheme import Schemes, scheme_for, schemes_of
from objstore.service.compression import savings
from objstore.service.compression.rewrite import BodyCompressor
from objstore.service.object_data import ingest
from objstore.service.objects import linked_copies
from objstore.storage.format import decode_prefix
from tests.http.test_shared_damage import flip_all
from tests.kit.clients.minio_admin import Admin, allow, cheap_key, deny
from tests.kit.clients.restore import RestoreClient, counts
from tests.kit.contents import letters, mixed, noise
from tests.kit.waiting import until

SSE = {"x-amz-server-side-encryption": "AES256"}
TEXT, SMALL = letters(1_500_000), letters(9000)
PARTS = [letters(5 * MIB, 1), SMALL]
BODIES = {
    "empty": b"",
    "tiny": b"a" * 100,
    "small": SMALL,
    "limit": letters(128 * KIB),
    "frame": letters(256 * KIB),
    "frame+1": letters(256 * KIB + 1),
    "late": noise(MIB + 5) + TEXT,
    "mixed": mixed(6 * MIB),
    "zeros": bytes(3 * MIB),
}
ENCRYPTING = (
    b"<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>"
    b"</ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
)
both = pytest.mark.parametrize(
    ("directories", "headers"), [(1, {}), (6, SSE)], ids=["plain", "coded-encrypted"]
)


@pytest.fixture(autouse=True)
def _quick_job(monkeypatch):
    monkeypatch.setattr(compress.CompressionJob, "interval_s", 0.01)
    monkeypatch.setattr(compress, "PAGE_VERSIONS", 3)
    monkeypatch.setattr(compress, "SAVE_S", 0)


class Client(RestoreClient):
    async def switch(self, mode="on", **more):
        return await self.api("PUT", "compression/bucket", mode=mode, **more)

    async def savings(self, **query):
        found = await self.api("GET", "compression/savings", **query)
        return await self.savings(**query | {"token": found["next"]}) if found["next"] else found

    async def saved(self, **query):
        return (await self.savings(**query))["saved_bytes"]

    async def run_state(self, wanted=lambda job: not job["is_running"]):
        async def reached():
            job = (await self.api("GET", "compression/bucket"))["job"]
            return wanted(job) and job

        return await until(reached)

    async def compress(self):
        assert "job" in await self.api("POST", "compression/job")
        return await self.run_state()

    async def copy(self, key, source, headers=()):
        await self.ok("PUT", key, b"", {"x-amz-copy-source": f"/box/{source}", **dict(headers)})

    async def check_ranges(self, key, body):
        rng = Random(key)
        starts = [
            0,
            len(body) - 1,
            min(len(body) - 1, 256 * KIB - 1),
            *(rng.randrange(len(body)) for _ in range(4)),
        ]
        for start in starts:
            stop = start + rng.choice([1, 2, 4096, 600_000])
            assert (
                await self.ok("GET", key, b"", {"range": f"bytes={start}-{stop - 1}"})
            ).body == body[start:stop]


def files(root):
    return {*root.glob("*/shards/*/*")}


def blocks(root):
    """Return the space of each stored block by its origin. It counts all shards, because the last ones may still be in flight."""
    found = {}
    for path in files(root):
        with suppress(FileNotFoundError):  # It was moved to the trash.
            header = decode_prefix(data := path.read_bytes()).header
            found[header.shard_id.name.rpartition("-")[0]] = (
                -(-len(data) // 4096) * 4096 * header.scheme.width
            )
    return found


def space(root, without=()):
    return sum(size for name, size in blocks(root).items() if name not in without)


@both
def test_clients_see_the_original_bytes(run, tmp_path, directories, headers):
    async def story(web):
        client = Client(web)
        await client.switch(allows_encrypted=True)
        for key, body in BODIES.items():
            before = await client.saved()
            etag = (await client.ok("PUT", key, body, headers)).headers["etag"]
            assert etag == f'"{hashlib.md5(body).hexdigest()}"'
            assert (await client.ok("HEAD", key)).headers["content-length"] == str(len(body))
            assert (await client.saved() > before) == (len(body) > 100), key
        await client.upload("parts", PARTS, headers)
        expected = BODIES | {"parts": b"".join(PARTS)}
        assert await client.contents() == expected
        for key in expected.keys() - {"empty"}:
            await client.check_ranges(key, expected[key])
        assert (await client.ok("GET", "parts", partNumber="2")).body == SMALL
        found = await client.savings()
        assert found["size_bytes"] == sum(map(len, expected.values())) < 2 * found["saved_bytes"]
        assert space(tmp_path) < found["size_bytes"] * 0.7

    run(story, directories=directories)
    assert check_store(sorted(tmp_path.glob("d?"))).is_whole


@pytest.mark.parametrize("headers", [{}, SSE, {"x-amz-storage-class": "REDUCED_REDUNDANCY"}])
def test_no_object_takes_more_space_although_short_ones_get_more_redundancy(run, tmp_path, headers):
    bodies = [
        letters(size * KIB, alphabet=count)
        for size in (17, 512, 513, 600, 1100)
        for count in (4, 64)
    ]

    async def story(web):
        client = Client(web)
        for body in [*bodies, noise(600 * KIB)]:
            used = {}
            for mode in ("off", "on"):
                await client.switch(mode, allows_encrypted=mode == "on")
                before = blocks(tmp_path)
                await client.ok("PUT", mode, body, headers)
                used[mode] = space(tmp_path, before)
            assert used["on"] <= used["off"], len(body)
            assert used["on"] < used["off"] or len(body) < 600 * KIB or body not in bodies
            assert (await client.ok("GET", "on")).body == body

    run(story, directories=6)


def test_the_bucket_overrides_the_default_and_encryption_needs_its_own_consent(run):
    async def story(web):
        client = Client(web)

        async def compressed():
            found = []
            for headers in ({}, SSE):
                await client.ok("PUT", "key", SMALL, headers)
                found.append(await client.saved() > 0)
            return found

        assert await compressed() == [False, False]
        assert "first" in str(await client.api("POST", "compression/job"))
        await web.ask("PUT", "/_/api/v1/compression", body=b'{"mode": "on"}')
        assert await compressed() == [True, False]
        assert (await client.compress())["skipped"] == 1
        await client.switch("off")
        assert await compressed() == [False, False]
        await client.switch("inherit")
        assert await compressed() == [True, False]
        await client.switch(allows_encrypted=True)
        assert await compressed() == [True, True]
        await client.ok("PUT", "key", TEXT, SSE)
        await web.ask("PUT", "/other")
        await web.ask(
            "PUT", "/other/copy", headers=[("x-amz-copy-source", "/box/key"), *SSE.items()]
        )
        assert (await web.ask("GET", "/other/copy")).body == TEXT
        assert await client.saved(bucket="other") == 0
        stranger = Client(web.as_user("ann-key", "ann-secret-0123"))
        assert "AccessDenied" in str(await stranger.switch("off"))
        assert "AccessDenied" in str(await stranger.api("GET", "compression/savings"))

    run(story)


@pytest.mark.parametrize("encrypts", [False, True])
def test_copies_renames_and_restores_keep_or_decode_the_stored_form(run, tmp_path, encrypts):
    async def story(web):
        client = Client(web)
        await client.window(3600)
        await client.ok("PUT", "text", TEXT)
        await client.ok("PUT", "small", SMALL)
        await client.upload("parts", PARTS)
        before = space(tmp_path)
        await client.copy("copy", "text")
        upload = (await client.ok("POST", "joined", uploads="")).element("UploadId")
        part = await client.ok(
            "PUT",
            "joined",
            b"",
            {"x-amz-copy-source": "/box/text"},
            uploadId=upload,
            partNumber="3",
        )
        listed = f"<Part><PartNumber>3</PartNumber><ETag>{part.element('ETag')}</ETag></Part>"
        await client.ok(
            "POST",
            "joined",
            f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode(),
            uploadId=upload,
        )
        for key in ("text", "small", "parts"):
            await client.ok(
                "PUT", f"{key}2", b"", {"x-amz-rename-source": f"/box/{key}"}, renameObject=""
            )
        assert space(tmp_path) == before < 3 * MIB
        expected = {
            "copy": TEXT,
            "joined": TEXT,
            "text2": TEXT,
            "small2": SMALL,
            "parts2": b"".join(PARTS),
        }
        assert await client.contents() == expected
        at, saved = client.mark(), await client.saved()
        for key in expected:
            await client.ok("DELETE", key)
        assert await client.saved() == 0
        if encrypts:
            await client.ok("PUT", "", ENCRYPTING, encryption="")
        assert counts(await client.restore(at)) == {"restored": 5, "unchanged": 3}
        assert await client.contents() == expected
        assert await client.saved() == (0 if encrypts else saved)

    run(story, compression="on")


def test_a_record_that_has_lost_its_compression_is_an_error(run, tmp_path, monkeypatch):
    make = linked_copies.new_version
    monkeypatch.setattr(
        linked_copies, "new_version", lambda *a, **k: replace(make(*a, **k), compression=None)
    )

    async def story(web):
        client = Client(web)
        await client.ok("PUT", "text", TEXT)
        await client.copy("copy", "text")
        assert (await client.s3("GET", "copy", b"", {"range": "bytes=0-9"})).status == 500

    run(story, compression="on")
    assert not check_store([tmp_path / "d0"]).is_whole


@both
def test_the_job_changes_nothing_visible_and_keeps_shared_data_shared(
    run, tmp_path, directories, headers
):
    async def story(web):
        client = Client(web)
        await client.window(3600)
        await client.ok("PUT", "text", TEXT, headers)
        await client.ok("PUT", "small", SMALL, headers)
        await client.ok("PUT", "noise", noise(MIB), headers)
        await client.upload("parts", PARTS, headers)
        for key in ("copy", "deleted", "versioned"):
            await client.copy(key, "text", headers)
        snapshot, at = await client.snapshot(), client.mark()
        await client.ok("DELETE", "deleted")
        await client.versioning("Enabled")
        await client.ok("PUT", "versioned", SMALL, headers)

        async def visible():
            kept = await client.ok("GET", "deleted", b"", {"x-tigris-snapshot-version": snapshot})
            return await client.contents(), (await client.ok("GET", versions="")).body, kept.body

        await client.switch(allows_encrypted=True)
        before, old, predicted = (
            await visible(),
            blocks(tmp_path),
            (await client.savings(predicts="true"))["predicted_bytes"],
        )
        job = await client.compress()
        assert (job["failed"], job["skipped"], job["obstacle"]) == (0, 0, "")
        assert await visible() == before
        assert job["saved_bytes"] > await client.saved() == pytest.approx(predicted, rel=0.05)
        assert len(blocks(tmp_path).keys() - old) == 2, (
            "one block for the part, and one for all four names of the text"
        )
        assert max(one.stat().st_nlink for one in tmp_path.glob("*/tmp/origins/*/*")) == 1 + 4
        assert space(tmp_path, old) < sum(old.values()) / 3
        assert (await client.compress())["saved_bytes"] == 0
        assert counts(await client.restore(at))["restored"] == 2
        await client.check_ranges("deleted", TEXT)

    run(story, directories=directories)
    assert check_store(sorted(tmp_path.glob("d?"))).is_whole


def test_no_key_and_nonce_encrypt_two_streams_even_if_the_compressor_changes(run, monkeypatch):
    seen, encrypt = {}, ChunkCipher.encrypt

    def recording(self, index, chunk, target, *, is_final):
        encrypt(self, index, chunk, target, is_final=is_final)
        keystream = int.from_bytes(chunk[:16]) ^ int.from_bytes(target[:16])
        seen.setdefault(keystream, set()).add(bytes(chunk))

    async def story(web):
        client = Client(web)
        await client.ok("PUT", "text", TEXT, SSE)
        await client.upload("parts", [SMALL], SSE)
        await web.ask("PUT", "/other")
        await web.ask(
            "PUT", "/other/copy", headers=[("x-amz-copy-source", "/box/text"), *SSE.items()]
        )
        await client.switch(allows_encrypted=True)
        for mode in ("off", "on"):  # Neither allows compressing the other name.
            await client.switch(mode, bucket="other")
            assert (await client.compress())["shared"] == 1
            assert await client.saved() < len(SMALL)
        await client.switch(bucket="other", allows_encrypted=True)
        assert (await client.compress())["saved_bytes"] > len(TEXT) / 2
        await client.ok("PUT", "copy", b"", {"x-amz-copy-source": "/other/copy", **SSE})
        monkeypatch.setattr(frames, "_compress", lambda data: frames.zstd.compress(data, level=7))
        assert (await client.compress())["saved_bytes"] > 0
        assert await client.contents() == {"copy": TEXT, "parts": SMALL, "text": TEXT}

    monkeypatch.setattr(ChunkCipher, "encrypt", recording)
    run(story)
    assert {len(chunks) for chunks in seen.values()} == {1}


@pytest.mark.parametrize("body", [SMALL, TEXT], ids=["inline", "extent"])
def test_a_write_during_the_job_wins(run, monkeypatch, body):
    async def story(web):
        client, verify = Client(web), BodyCompressor._verify

        async def overwritten(*arguments):
            await verify(*arguments)
            await client.ok("PUT", "key", noise(len(body)))

        await client.ok("PUT", "key", body)
        await client.switch()
        monkeypatch.setattr(BodyCompressor, "_verify", overwritten)
        await client.compress()
        assert await client.contents() == {"key": noise(len(body))}

    run(story)


def test_the_job_waits_resumes_after_a_restart_and_reports_damage(opener, tmp_path, monkeypatch):
    visited, outage, work = [], {b"k4"}, BodyCompressor.compress

    async def interrupted(self, bucket, version, *rest):
        visited.append(version.key)
        if version.key in outage:
            raise DriveUnavailable("a drive is offline")
        return await work(self, bucket, version, *rest)

    async def story():
        async with opener(tmp_path / "d0") as web:
            client = Client(web)
            for number in range(7):
                await client.ok("PUT", f"k{number}", SMALL if number else noise(500))
            await client.ok("PUT", "lost", TEXT)
            await client.switch()
            await client.api("POST", "compression/job")
            assert "offline" in (await client.run_state(lambda job: job["obstacle"]))["obstacle"]
        outage.clear()
        flip_all(files(tmp_path))
        async with opener(tmp_path / "d0") as web:
            client = Client(web)
            job = await client.run_state()
            assert (job["failed"], job["obstacle"], job["last_failure"][:5]) == (1, "", "lost:")
            assert job["saved_bytes"] == await client.saved() > 6 * len(SMALL) / 2
            assert visited.count(b"k0") == 1
            outage.add(b"k0")
            await client.api("POST", "compression/job")
            job = (await client.api("DELETE", "compression/job"))["job"]
            assert (job["is_running"], job["obstacle"]) == (False, "it was cancelled")

    monkeypatch.setattr(BodyCompressor, "compress", interrupted)
    asyncio.run(story())


def test_a_sample_in_many_steps_comes_close_to_the_exact_savings(run, monkeypatch):
    monkeypatch.setattr(savings, "EXACT_VERSIONS_MAX", 10)
    monkeypatch.setattr(savings, "STEP_S", 0)

    async def story(web):
        client = Client(web)
        await client.ok("PUT", "large", TEXT)
        for number in range(60):
            await client.ok("PUT", f"k{number}", (letters if number % 2 else noise)(700))
        sampled, exact = await client.savings(), await client.savings(is_exact="true")
        assert (sampled["is_exact"], exact["is_exact"], sampled["versions"]) == (False, True, 61)
        assert sampled["saved_bytes"] == pytest.approx(exact["saved_bytes"], rel=0.02)
        assert "InvalidArgument" in str(await client.api("GET", "compression/savings", token="é"))

    run(story, compression="on")


def test_a_length_is_safe_for_every_later_class_and_code(run):
    async def story(web):
        padded = Client(web).job("compression")._compressor.ingest.padded
        for original in range(100 * KIB, 2 * MIB, 37 * KIB):
            for length in range(KIB, original, 23 * KIB):
                stored = padded(length, original, is_reduced=True, is_encrypted=False)
                assert length <= stored <= original
                for schemes in (Schemes.of(scheme_for(drives)) for drives in (4, 6, 11)):
                    after, before = (
                        size * (one := schemes.for_size(size)).width / one.k
                        for size in (stored, original)
                    )
                    assert after <= before

    run(story)


def test_no_ring_exceeds_the_overhead_ratio_that_padding_assumes():
    shapes = [(width, width, 0) for width in range(1, 17)] + [
        (narrow, wide, parity)
        for narrow in range(layouts.NODES_MIN, layouts._MEDIUM_WIDTH_MAX + 1)
        for wide in range(layouts.NODES_MIN, layouts._WIDTH_MAX + 1)
        for parity in range(1, wide)
    ]
    for (narrow, wide, parity), tolerance, is_reduced in product(shapes, (1, 2), (False, True)):
        widest = SimpleNamespace(width=wide)
        ring = SimpleNamespace(
            width=narrow, widest=widest, parity=parity, drive_tolerance=tolerance
        )
        schemes = [
            schemes_of(ring).for_size(size, is_reduced=is_reduced) for size in (1, 256 * KIB, MIB)
        ]
        small, medium, large = (one.width / one.k for one in schemes)
        assert max(small / medium, small / large, medium / large) <= ingest._OVERHEAD_RATIO_MAX, (
            ring
        )


def test_server_settings_and_denies_bind_administrators(run, monkeypatch):
    monkeypatch.setattr("objstore.api.minio.app.derive_key", cheap_key)

    async def story(web):
        denied = deny("*", Resource="arn:aws:s3:::box")
        user = (await Admin(web).user("operator", allow("objstore:*", Resource="*"), denied)).web
        assert "AccessDenied" in str(await Client(user).switch())
        change = partial(user.ask, "PUT", "/_/api/v1/compression")
        assert (await change(body=b'{"mode": "on", "allows_encrypted": true}')).status == 400
        found = json.loads((await change(body=b'{"mode": "on"}')).body)
        assert (found["is_enabled"], found["allows_encrypted"], found["buckets"]) == (
            True,
            False,
            [],
        )

    settings = MinioVariables({"MINIO_COMPRESSION_ALLOW_ENCRYPTION": "off"}).settings()
    run(story, compress_encrypted=settings["compress_encrypted"])
