"""One function per parser of untrusted bytes: it ends quietly, or what was given is a finding.

Each takes any bytes. A refusal of ours (`ObjstoreError`) is an answer and must make an error document; every other
exception, a bug of ours (`InvariantError`) included, leaves the function, and so does an answer that contradicts itself.

Inputs are as readable as the protocol allows, so that a corpus can be written and read by hand: requests are a line
`METHOD target`, lines `name: value`, an empty line and a body.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import io
import tempfile
import zipfile
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from ipaddress import ip_address
from pathlib import Path
from types import SimpleNamespace
from typing import Final
from urllib.parse import quote, urlencode

import msgspec
import xxhash

from objstore.admin.errors import ConsoleError
from objstore.admin.replication.verify import decode_position
from objstore.api.minio import body_encryption as encryption
from objstore.api.minio import remote_targets
from objstore.api.minio.config_compression import changed_setting
from objstore.api.minio.config_line import ConfigLine
from objstore.api.minio.config_targets import changed_target
from objstore.api.minio.trace import parse_threshold
from objstore.api.scrapes import verify_token
from objstore.backup.catalog.chunks import unpack_rows
from objstore.backup.catalog.merged_copy import CatalogCopy
from objstore.backup.packs import MAP_NAME, PACKS_NAME, Chunk, read_chunks, save_chunks
from objstore.bucket_replication.replicas import parse_listing
from objstore.cli.admin.lifecycle_file import read_rule_file
from objstore.cli.admin.warehouse_files import split_yaml
from objstore.cli.errors import RequestError
from objstore.compression.frames import FRAME_BYTES, decompress_whole
from objstore.config.kms import parse_secret_keys
from objstore.config.minio.notify import NOTIFY_KINDS, settings_of
from objstore.config.text import decode
from objstore.encryption.cipher import DataKey
from objstore.encryption.streams import RangeDecryptor
from objstore.etcd.member.stored_state import decode_state as decode_etcd_state
from objstore.iam.errors import QueryRefusal, ValidationError
from objstore.iam.ldap import filters as ldap_filters
from objstore.iceberg import documents as iceberg_documents
from objstore.iceberg import names as iceberg_names
from objstore.iceberg import routes as iceberg_routes
from objstore.iceberg.authentication import parse_form
from objstore.iceberg.description import describe
from objstore.iceberg.errors import CatalogError
from objstore.iceberg.metadata import commits as iceberg_commits
from objstore.iceberg.metadata.stored import decompressed, served
from objstore.iceberg.state import decode_state, encode_state
from objstore.importer.bucket_lifecycle import rules_of, translate_lifecycle
from objstore.importer.bucket_policy import translate_policy
from objstore.importer.bucket_translations import (
    translate_notification,
    translate_quota,
    translate_tags,
)
from objstore.importer.iam_export import read_export
from objstore.importer.iam_policies import converted as converted_policy
from objstore.importer.listing import parse_page
from objstore.importer.minio import s2, xlmeta
from objstore.importer.minio.configuration import (
    bucket_documents,
)
from objstore.importer.minio.drives import parse_format
from objstore.importer.minio.encryption import ObjectKey, unseal
from objstore.importer.minio.highwayhash import bitrot_hash
from objstore.importer.minio.identities import read_identities
from objstore.importer.minio.objects import checksum_headers
from objstore.importer.minio.plain import parse_fs_json
from objstore.importer.minio.settings import feature_warnings, server_warnings
from objstore.importer.options import Secrets
from objstore.importer.records import ItemError
from objstore.model.checksums.algorithms import ChecksumAlgorithm
from objstore.model.distinguished_names import dn_key, normalized_dn, readable_dn
from objstore.model.encryption import (
    CHUNK_BYTES,
    TAG_BYTES,
    Encryption,
    EncryptionMode,
    WrappedKey,
    stored_size,
)
from objstore.model.errors import (
    CorruptRecord,
    InvalidArgument,
    InvariantError,
    ObjstoreError,
    UnreadableData,
)
from objstore.model.instant import Instant
from objstore.model.lifecycle.actions import rules_for
from objstore.model.lifecycle.rules import LIFECYCLE_CODEC
from objstore.model.limits import (
    DELETE_XML_BYTES_MAX,
    KEY_BYTES_MAX,
    OBJECT_TAGS_MAX,
    XML_DEPTH_MAX,
)
from objstore.model.names import is_version_id
from objstore.model.startup import StartupError
from objstore.model.stored_form import Compression, CompressionSetting
from objstore.outbound import mqtt_packets
from objstore.outbound.errors import OutboundError, ProxyError
from objstore.outbound.proxy import proxy_for
from objstore.outbound.s3_response import Response
from objstore.policy import minio
from objstore.policy.document import compile_bucket_policy
from objstore.policy.loose import loose_bucket_policy, tidy_policy
from objstore.s3.bodies.aws_chunked import AwsChunkedDecoder
from objstore.s3.bodies.form import FormDecoder
from objstore.s3.configurations.bucket_replication import REPLICATION
from objstore.s3.configurations.lifecycle import LIFECYCLE
from objstore.s3.configurations.lifecycle_parser import parse_lifecycle
from objstore.s3.configurations.notification import NOTIFICATION
from objstore.s3.configurations.object_lock import OBJECT_LOCK
from objstore.s3.decode.new_object import new_object
from objstore.s3.errors import error_reply
from objstore.s3.forms.fields import lowered, meant_by_form, with_file_name
from objstore.s3.forms.policy import parse_policy
from objstore.s3.minio_dialect import Dialect
from objstore.s3.minio_extensions import refuse_headers
from objstore.s3.objects import (
    checksums,
    conditional,
    copy_source,
    metadata,
    object_lock,
    ranges,
    tagging,
)
from objstore.s3.objects.checksums import expected_checksums
from objstore.s3.objects.leading_slashes import without_leading_slashes
from objstore.s3.objects.merge import provenance_of
from objstore.s3.objects.merge_batch import decode_batch
from objstore.s3.objects.rename import parse_rename
from objstore.s3.operation import BodyKind
from objstore.s3.request import Query, RawRequest, S3Request
from objstore.s3.routing.hosts import HostNames
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.s3.routing.resolve import resolve
from objstore.s3.routing.target import parse_headers, parse_query, parse_target
from objstore.s3.signature import (
    Anonymous,
    Authenticated,
    Authenticator,
    ChunkChain,
    Mechanism,
    Payload,
    PayloadMode,
    SignedParts,
    SigningKey,
    SigningKeyCache,
    hoisted_headers,
)
from objstore.s3.signature.timestamps import format_basic, parse_basic
from objstore.s3.signature.timestamps import parse_http_date as parse_signing_date
from objstore.s3.syntax import dates, tokens, xml
from objstore.server.gateway.live_trace_entries import redacted_query
from objstore.server.http.proxies import TrustedProxies
from objstore.service.events.change_feed import decode_token
from objstore.setup.bucket_settings import SETTINGS, show_settings
from objstore.setup.file import Setup, SetupError, decode_setup, parse_setup
from objstore.setup.problems import Problems
from objstore.sqlite import btree_pages
from objstore.sqlite.direct_page_reads import PageFile
from objstore.sqlite.tree_scan import Found, Gap, TreeScan, Wanted

__all__ = ["PARSERS"]

_NAMES: Final = HostNames(("example.com", "s3.example.com"), ("localhost",))
_NOW: Final = Instant(1_717_063_872_000)
_YEAR_10000: Final = 253_402_300_800
"""Seconds: a zone can move a date of the last year beyond it, where it can be compared and not written."""


@contextmanager
def _refusals_are_answers() -> Iterator[None]:
    """Let our refusals pass, after they made the document that the client would get."""
    try:
        yield
    except InvariantError:
        raise
    except ObjstoreError as error:
        reply = error_reply(error, resource="/", request_id="i", host_id="h")
        assert 400 <= reply.status < 600
        xml.decode(reply.body, root="Error", bytes_max=len(reply.body))


def _request_of(data: bytes) -> tuple[RawRequest, bytes]:
    """Read the notation of this module; whatever is given is a request."""
    head, _, body = data.partition(b"\n\n")
    first, *lines = head.split(b"\n")
    method, _, target = first.partition(b" ")
    path, _, query = target.partition(b"?")
    pairs = [line.partition(b":") for line in lines]
    headers = [(name.lower(), value.strip(b" \t")) for name, _, value in pairs]
    return RawRequest(method.decode("latin-1"), path, query, headers, "http"), body


# --- heads of requests -----------------------------------------------------------------------------------------


def fuzz_target(data: bytes) -> None:
    """The request target: bucket and key, the query, which operation it is (s3 rules 1.1 to 1.4)."""
    raw, _ = _request_of(data)
    with _refusals_are_answers():
        request = parse_target(raw, _NAMES)
        if request.key is not None:
            assert len(request.key) <= KEY_BYTES_MAX
            request.key.decode("utf-8")
            assert b"\0" not in request.key
        assert request.bucket != ""
        operation = resolve(request)
        assert operation.method == request.method


def fuzz_headers(data: bytes) -> None:
    """Header lines, and everything that is read of them for any operation that is built (s3 rules 1.6.6, 3, 4)."""
    raw, _ = _request_of(data)
    with _refusals_are_answers():
        headers = parse_headers(raw.headers)
        assert headers.keys() <= {name.decode("latin-1") for name, _ in raw.headers} | {
            name.decode("utf-8", "replace") for name, _ in raw.headers
        }
    with _refusals_are_answers():
        request = parse_target(raw, _NAMES)
        operation = resolve(request)
        with _refusals_are_answers():
            expected_checksums(request)
        with _refusals_are_answers():
            refuse_headers(request)
        is_told = operation.body is not BodyKind.XML and not operation.is_signed_in_form
        if operation.decode is not None and is_told:
            operation.decode(request, None)


def fuzz_authorization(data: bytes) -> None:
    """The Authorization header and the headers beside it: nobody is let in without the secret (s3 rules 2.1, 2.2)."""
    raw, _ = _request_of(data)
    _authenticate(raw)


def fuzz_presigned(data: bytes) -> None:
    """A query that claims to be signed, by either version, and what it says in place of headers (s3 rules 2.3, 2.5)."""
    raw, _ = _request_of(data if b"\n" in data or data[:4] == b"GET " else b"GET /b/k?" + data)
    _authenticate(raw)
    with _refusals_are_answers():
        for name, value in hoisted_headers(raw.raw_query):
            assert name.startswith((b"x-amz-", b"content-", b"if-", b"cache-control", b"range"))
            assert not {0, 10, 13} & set(value)
    with _refusals_are_answers():
        query = parse_query(raw.raw_query)
        assert len(query.first) <= len(query.pairs)


class _OneUser:
    def secret_of(self, access_key: str) -> str | None:
        return hashlib.sha256(b"unknown to the fuzzer").hexdigest() if access_key == "AK" else None


_AUTHENTICATOR: Final = Authenticator(_OneUser(), SigningKeyCache())


def _authenticate(raw: RawRequest) -> None:
    parts = SignedParts(raw.method, raw.raw_path, raw.raw_query, raw.headers, b"")
    with _refusals_are_answers():
        proof = _AUTHENTICATOR.authenticate(parts, now=_NOW)
        assert isinstance(proof, Anonymous), "a signature was accepted that nobody made"


# --- bodies ----------------------------------------------------------------------------------------------------


def fuzz_xml(data: bytes) -> None:
    """Documents: whatever is read can be written and read again, and has bounds (s3 rules 1.6.4, 1.2.11)."""
    with _refusals_are_answers():
        top = xml.decode(data, bytes_max=DELETE_XML_BYTES_MAX)
        assert _depth(top) <= XML_DEPTH_MAX
        assert xml.decode(_written(top).encode(), bytes_max=20 * len(data) + 1000) == top


def _depth(element: xml.Element) -> int:
    return 1 + max((_depth(child) for child in element.children), default=0)


def _written(element: xml.Element) -> str:
    inner = "".join(_written(child) for child in element.children) or xml.escape_text(element.text)
    return f"<{element.name}>{inner}</{element.name}>"


def fuzz_document(data: bytes) -> None:
    """A whole request with a document: every operation that takes one (s3 rules 4.8, 4.11.4, 4.14.3, 4.15.1)."""
    raw, body = _request_of(data)
    with _refusals_are_answers():
        request = parse_target(raw, _NAMES)
        operation = resolve(request)
        if operation.decode is not None and operation.body is BodyKind.XML:
            document = xml.decode(body, bytes_max=operation.body_bytes_max) if body else None
            with _refusals_are_answers():
                operation.decode(request, document)
            request, minio = _DIALECT.apply(_DIALECT.before_routing(request), operation)
            request, minio = without_leading_slashes(request, minio)
            if document is not None and minio.decode is not None:
                minio.decode(request, body if minio.body is BodyKind.TEXT else document)


_DIALECT: Final = Dialect(is_enabled=True)
_KINDS: Final = (None, *ChecksumAlgorithm)


def fuzz_aws_chunked(data: bytes) -> None:
    """The framing of a stream: cut anywhere it means the same (s3 rules 2.4).

    The first byte chooses the trailer, the second the size of the pieces and whether the chunks must be signed.
    """
    if len(data) < 2:
        return
    algorithm = _KINDS[data[0] % len(_KINDS)]
    is_signed, piece_size = bool(data[1] & 1), 1 + (data[1] >> 1)
    stream = data[2:]
    whole = _chunked(stream, len(stream) or 1, algorithm, is_signed=is_signed)
    cut = _chunked(stream, piece_size, algorithm, is_signed=is_signed)
    assert whole == cut
    assert len(whole[0]) <= len(stream)


def _chunked(
    stream: bytes, size: int, algorithm: ChecksumAlgorithm | None, *, is_signed: bool
) -> tuple[bytes, object]:
    """Return the payload and how the stream ended."""
    decoder = AwsChunkedDecoder(
        chain=ChunkChain(_seed()) if is_signed else None, trailer_algorithm=algorithm
    )
    payload = bytearray()
    try:
        for start in range(0, len(stream), size):
            for piece in decoder.feed(stream[start : start + size]):
                payload += piece
        return bytes(payload), decoder.finish()
    except InvariantError:
        raise
    except ObjstoreError as error:
        # Which bytes were handed out before a fault depends on the cuts, the fault does not.
        return b"", type(error)


def fuzz_form(data: bytes) -> None:
    """A browser's form with the boundary `x`: cut anywhere it means the same; its policy stands in clear (s3 rule 2.6)."""
    cuts = [_form(data, size) for size in (len(data) or 1, 7)]
    assert cuts[0] == cuts[1]
    if cuts[0] is None:
        return
    fields, name, content = cuts[0]
    assert len(content) <= len(data)
    with _refusals_are_answers():
        sent = with_file_name(fields, name)
        request = parse_target(RawRequest("POST", b"/b", b"", (), "http"), _NAMES)
        meant = meant_by_form(request, lowered(sent))
        with _refusals_are_answers():
            OPERATIONS_BY_NAME["PostObject"].decode(meant, None)  # type: ignore[misc]  # it is built
        policy = parse_policy(b64encode(lowered(sent).get("policy", "").encode()).decode())
        policy.judge(sent, bucket="b", now=_NOW)


def _form(data: bytes, size: int) -> tuple[dict[str, str], str | None, bytes] | None:
    """Return fields, name and content of the file, or None for a refusal."""
    form, content = FormDecoder(b"x"), bytearray()
    try:
        for start in range(0, len(data), size):
            for piece in form.feed(data[start : start + size]):
                content += piece
        form.finish()
    except InvariantError:
        raise
    except ObjstoreError:
        return None  # which one may depend on what was counted last
    return form.fields, form.file_name, bytes(content)


def _seed() -> Authenticated:
    return Authenticated(
        Mechanism.V4_HEADER,
        "AK",
        Payload(PayloadMode.STREAMING_SIGNED_TRAILER),
        b"a" * 64,
        b"20240530/auto/s3/aws4_request",
        b"20240530T101112Z",
        SigningKey(bytes(32)),
    )


# --- values ----------------------------------------------------------------------------------------------------


def fuzz_dates(data: bytes) -> None:
    """Dates of conditions and of signatures: what is read is written and read again as the same (s3 rules 4.1.4, 2.2.11)."""
    seconds = dates.parse_http_date(data.decode("utf-8", "surrogateescape"))
    if seconds is not None and 0 <= seconds < _YEAR_10000:
        moment = Instant(seconds * 1000)
        assert dates.parse_http_date(dates.http_date(moment)) == seconds
        assert dates.parse_http_date(dates.iso_date(moment)) == seconds
    basic = parse_basic(data)
    if basic is not None:
        assert format_basic(basic) == data
    parse_signing_date(data)


def fuzz_ranges(data: bytes) -> None:
    """The Range header: what is served lies in the object (s3 rule 4.2.1). The text before a `@` is the header."""
    text, _, size_text = data.decode("latin-1").partition("@")
    size = len(size_text) ** 3
    spec = ranges.parse(text)
    if spec is not None:
        with _refusals_are_answers():
            start, length = ranges.apply(spec, size)
            assert 0 <= start < start + length <= size
            ranges.content_range(start, length, size)


def fuzz_bearer_token(data: bytes) -> None:
    """A scrape token, or its header and claims on two lines. Only a signed one is accepted."""
    secret_of = {"ann": "secret"}.get
    signed = b".".join(map(base64.urlsafe_b64encode, data.split(b"\n", 1)))
    signature = base64.urlsafe_b64encode(hmac.digest(b"secret", signed, "sha512"))
    for token, key in ((data, None), (signed + b".", None), (signed + b"." + signature, "ann")):
        with _refusals_are_answers():
            assert verify_token(token, secret_of, 1000) == key


def fuzz_tokens(data: bytes) -> None:
    """Continuation tokens: one that is taken is the one that leads there, and no other text does (s3 rule 5.3.2)."""
    context = tokens.object_listing("bucket", prefix=data[:3], delimiter=b"/")
    with _refusals_are_answers():
        text = data.decode("utf-8", "surrogateescape")
        assert (
            tokens.encode_token(tokens.decode_token(text, context=context), context=context) == text
        )
    made = tokens.encode_token(data, context=context)
    assert tokens.decode_token(made, context=context) == data


def _text(data: bytes) -> str:
    """Return the value of a header as the rest of the code sees it."""
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError:
        return data.decode("latin-1")


def fuzz_tagging(data: bytes) -> None:
    """Tags in a header: what is read can be sent again and means the same (s3 rules 4.8.1, 4.8.2)."""
    with _refusals_are_answers():
        tags = tagging.parse_tagging_header(_text(data))
        assert len(tags) <= OBJECT_TAGS_MAX
        assert len(dict(tags)) == len(tags)
        assert tagging.parse_tagging_header(urlencode(tags)) == tags


def fuzz_copy_source(data: bytes) -> None:
    """The source of a copy, its range in a second line and its condition in a third (s3 rules 4.9.1, 4.10.1, 4.1.6)."""
    lines = [_text(line) for line in data.split(b"\n", 2)]
    source, span, etags = (*lines, "", "")[:3]
    with _refusals_are_answers():
        bucket, key, version = copy_source.parse_source(source)
        assert 0 < len(key) <= KEY_BYTES_MAX
        again = f"/{bucket}/{quote(key)}"
        again += "" if version is None else f"?versionId={version}"
        assert copy_source.parse_source(again) == (bucket, key, version)
    with _refusals_are_answers():
        headers = {"x-amz-rename-source": source, "x-amz-rename-source-if-match": etags}
        key = parse_rename("box", b"new", headers | {"x-amz-client-token": span or "t"}).source
        assert 0 < len(key) <= KEY_BYTES_MAX
        assert (
            parse_rename("box", b"new", {"x-amz-rename-source": f"/box/{quote(key)}"}).source == key
        )
    with _refusals_are_answers():
        read = copy_source.parse_source_range(span)
        if read is not None:
            assert 0 <= read[0] <= read[1]
            copy_source.check_source_range(read, len(etags) ** 3)
    for etag in conditional.parse_etags(etags) or ():
        assert etags.count(etag)


def fuzz_checksums(data: bytes) -> None:
    """The headers about digests, of a PUT, of a new upload and of a Complete (s3 rules 3.1 to 3.5)."""
    pairs = [line.partition(b":") for line in data.split(b"\n")]
    headers = {
        name.lower().decode("latin-1"): _text(value.strip(b" \t")) for name, _, value in pairs
    }
    for query in ({}, {"uploadId": "0"}):
        raw = RawRequest("POST", b"/b/k", b"", (), "http")
        request = S3Request(raw, "POST", "b", b"k", Query(tuple(query.items()), query), headers)
        with _refusals_are_answers():
            expected = expected_checksums(request)
            assert expected.checksum is None or expected.trailer_algorithm is None
    with _refusals_are_answers():
        checksums.require_digest(headers)
    with _refusals_are_answers():
        algorithm, kind = checksums.new_upload_checksum(headers)
        assert (algorithm is None) == (kind is None)
    with _refusals_are_answers():
        found = checksums.object_checksum(headers)
        if found is not None:
            shown = {f"x-amz-checksum-{found.algorithm.value}": checksums.checksum_text(found)}
            assert checksums.object_checksum(shown) == found


def fuzz_feed_token(data: bytes) -> None:
    """A token of the change feed, as text and as the bytes in it: it has valid positions, or is an error."""
    for text in (_text(data), base64.urlsafe_b64encode(data).decode()):
        with _refusals_are_answers():
            assert all(position >= 0 for position, _ in decode_token(text).positions)


def fuzz_iceberg(data: bytes) -> None:
    """A path, a form, a location, a body or the catalog object: no folder or location has a wildcard or leaves its prefix."""
    keys = []
    with suppress(RequestError):
        assert "".join(split_yaml(_text(data), "catalog: lake:")).startswith(_text(data))
    with suppress(CatalogError):
        target = iceberg_routes.resolve("GET", data)
        keys += [target.table.folder[:-1]] if target.name else []
    with suppress(CatalogError):
        keys.append(iceberg_names.location_of("box", _text(data)))
    with suppress(CatalogError):
        keys.append(iceberg_names.folder_of(iceberg_names.checked_namespace((_text(data),)))[:-1])
    for key in keys:
        assert not set("*?$") & set(key)
        assert not {"", ".", ".."} & set(key.split("/"))
    for read in (parse_form, decompressed):
        with suppress(CatalogError):
            read(data)
    for name in ("CommitTransaction", "CreateNamespace", "CreateTable", "RenameTable"):
        with suppress(CatalogError):
            msgspec.json.encode(iceberg_documents.parse(data, getattr(iceberg_documents, name)))
    with suppress(CatalogError):
        state = decode_state(data, "box")
        state.validate()
        assert decode_state(encode_state(state, state.change_id), "box") == state


def fuzz_iceberg_metadata(data: bytes) -> None:
    """A creation, a commit or a metadata file: whatever the catalog stores, it can also register and describe."""
    table = iceberg_commits.create_table(
        iceberg_documents.CreateTable("t", {"fields": []}), "s3://box/t", 0
    )
    parse, touch = (
        iceberg_documents.parse,
        iceberg_documents.CommitTable([{"action": "remove-properties", "removals": [""]}], []),
    )
    for is_view, produce in (
        (
            False,
            lambda: iceberg_commits.create_table(parse(data, iceberg_documents.CreateTable), "", 0),
        ),
        (
            True,
            lambda: iceberg_commits.create_view(parse(data, iceberg_documents.CreateView), "", 0),
        ),
        (
            False,
            lambda: iceberg_commits.create_by_commit(
                parse(data, iceberg_documents.CommitTable), "", 0
            ),
        ),
        (
            False,
            lambda: iceberg_commits.apply_commit(
                parse(data, iceberg_documents.CommitTable), table.document, "", 0, is_view=False
            ),
        ),
        (False, lambda: iceberg_commits.registered(served(data, ""), is_view=False)),
        (True, lambda: iceberg_commits.registered(served(data, ""), is_view=True)),
    ):
        try:
            result = produce()
        except CatalogError:
            continue
        if result is not None:
            iceberg_commits.registered(result.document, is_view=is_view)
            assert served(result.document, "") == result.document
            assert is_view or describe(result.document, "").location == result.location
    with suppress(CatalogError):
        iceberg_commits.apply_commit(touch, served(data, ""), "", 0, is_view=False)


def fuzz_key_file(data: bytes) -> None:
    """The file with the secret keys of the key ring: it yields whole keys, or an error."""
    try:
        keys = parse_secret_keys(decode(data))
    except ValueError:
        return
    assert {len(key) for key in keys} == {32}
    assert parse_secret_keys("\n".join(key.hex() for key in keys)) == keys


def fuzz_metadata(data: bytes) -> None:
    """Encoded words, and the headers that are stored: what is shown is read as the same (s3 rules 4.4.1, 4.6)."""
    text = _text(data)
    assert metadata.decode_words(metadata.encode_words(text)) == text or "=?" in text
    read = metadata.decode_words(text)
    shown = metadata.encode_words(read)
    assert shown.isascii()
    assert shown.isprintable()
    name, _, value = text.partition("=")
    for headers in ({f"x-amz-meta-{name}": value}, {"content-encoding": text}, {"expires": text}):
        with _refusals_are_answers():
            metadata.user_metadata(headers)
            kept = metadata.system_metadata(headers)
            assert "aws-chunked" not in [
                coding.strip().lower() for coding in (kept.content_encoding or "").split(",")
            ]
    with _refusals_are_answers():
        metadata.redirect_location({"x-amz-website-redirect-location": text})


def fuzz_forwarded(data: bytes) -> None:
    """Forwarding headers, one a line: the result is a canonical address or none, and a client cannot override the proxy."""
    proxies = TrustedProxies(["10.0.0.0/8", "fd00::/8"])
    names = (b"x-forwarded-for", b"x-forwarded-proto")
    sent = [(name, line) for line in data.split(b"\n") for name in names]
    scope = {"headers": sent}
    proxies.apply(scope)
    address = scope["client"][0]
    assert not address or str(ip_address(address)) == address
    assert scope["scheme"] in {"http", "https"}
    scope = {"headers": [*sent, (names[0], b"192.0.2.7, 10.0.0.1"), (names[1], b"http")]}
    proxies.apply(scope)
    assert (scope["client"][0], scope["scheme"]) == ("192.0.2.7", "http")


def fuzz_object_lock(data: bytes) -> None:
    """The documents and dates of object lock: whatever is accepted is written back with the same meaning (s3 rule 4.16)."""
    if (instant := object_lock.parse_date(_text(data))) is not None:
        assert object_lock.parse_date(object_lock.date_text(instant)) == instant
    with _refusals_are_answers():
        root = xml.decode(data, bytes_max=len(data))
        if root.name == "LegalHold":
            object_lock.parse_legal_hold(root)
        elif root.name == OBJECT_LOCK.root:
            value = OBJECT_LOCK.parse(root)
            assert value is not None
            written = xml.document(root.name, OBJECT_LOCK.render(value))
            assert OBJECT_LOCK.parse(xml.decode(written, bytes_max=len(written))) == value
            default = value.default_retention(_NOW)
            assert default is None or default.until > _NOW
        elif retention := object_lock.parse_retention(root):
            assert object_lock.parse_date(object_lock.date_text(retention.until)) == retention.until


def fuzz_lifecycle(data: bytes) -> None:
    """Rule files and the lifecycle parser: accepted rules can be stored and evaluated, and read back as the same rules."""
    try:
        document = read_rule_file(data).rules.encode()
    except ValueError:
        document = data
    with _refusals_are_answers():
        lifecycle = parse_lifecycle(xml.decode(document, bytes_max=DELETE_XML_BYTES_MAX))
        assert LIFECYCLE_CODEC.decode(LIFECYCLE_CODEC.encode(lifecycle)) == lifecycle
        rules_for(lifecycle, data[:20])
        rendered = xml.document(LIFECYCLE.root, LIFECYCLE.render(lifecycle))
        try:
            assert parse_lifecycle(xml.decode(rendered, bytes_max=len(rendered))) == lifecycle
        except ObjstoreError as error:
            raise AssertionError("rendered rules were rejected") from error


def fuzz_notification(data: bytes) -> None:
    """Notification rules: accepted rules can be stored, and their document reads back unchanged."""
    with _refusals_are_answers():
        if value := NOTIFICATION.parse(xml.decode(data, bytes_max=DELETE_XML_BYTES_MAX)):
            assert NOTIFICATION.codec.decode(NOTIFICATION.codec.encode(value)) == value
            rendered = xml.document(NOTIFICATION.root, NOTIFICATION.render(value))
            again = NOTIFICATION.parse(xml.decode(rendered, bytes_max=len(rendered)))
            assert set(again.rules) == set(value.rules)


def fuzz_import_source(data: bytes) -> None:
    """Listings and IAM exports that the importer reads: they are parsed, or rejected with a cause."""
    with suppress(OutboundError):
        document = Response(200, {}, data).document("ListVersionsResult")
        for version in parse_page(document, has_locks=True).versions:
            assert is_version_id(version.version_id)
            assert version.key
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w") as members:
        members.writestr("iam-assets/users.json", data)
    for export in (archive, io.BytesIO(data)):
        with suppress(StartupError):
            read_export(export)


def fuzz_import_settings(data: bytes) -> None:
    """A source's bucket policy or lifecycle rules: they are translated, or rejected with a cause."""
    for is_minio in (False, True):
        with suppress(ItemError):
            translate_policy(data, "box", "new", is_minio=is_minio, may_be_public=is_minio)
        rules = b""
        with suppress(ObjstoreError):
            rules, _ = translate_lifecycle(data, is_minio=is_minio)
        assert bool(rules_of(rules)) == bool(rules)


def fuzz_replication_verify(data: bytes) -> None:
    """Listings of a destination and positions from a client: they are parsed, or rejected with a cause."""
    with suppress(OutboundError):
        rows, _ = parse_listing(Response(200, {}, data).document("ListVersionsResult"))
        assert all(key for key, _ in rows)
    for text in (data.decode("latin-1"), base64.b64encode(data).decode()):
        with suppress(ConsoleError):
            decode_position(text)


def fuzz_minio_body(data: bytes) -> None:
    """Encrypted bodies of the MinIO admin API: any data survives a round trip, and none is accepted without the key."""
    key = encryption.BodyKey(bytes(32), b"k" * 32)
    assert encryption.decrypt(key, encryption.encrypt(key, data)) == data
    with suppress(ValidationError):
        encryption.salt_of(data)
        encryption.decrypt(key, data)
        raise AssertionError("a forged body was accepted")


def fuzz_ciphertext(data: bytes) -> None:
    """Stored chunks: no range of other bytes is accepted, and every range of real ones is returned exactly.

    The first two bytes choose the range.
    """
    key = DataKey(bytes(32), Encryption(EncryptionMode.S3, WrappedKey("", 0, b"")))
    plain = data[2:CHUNK_BYTES]
    start = min(data[0], len(plain) - 1) if plain else 0
    length = min(1 + data[1], len(plain) - start) if plain else 0
    stored = memoryview(bytearray(stored_size(len(plain))))
    key.chunks().encrypt(0, plain, stored, is_final=True)
    decrypted = RangeDecryptor(key.chunks(), len(plain), start, length).decrypt(stored)
    assert decrypted == plain[start : start + length]
    for size in (len(plain), max(0, len(data) - TAG_BYTES)):
        with suppress(UnreadableData):
            RangeDecryptor(key.chunks(1), size, 0, size).decrypt(data)
            raise AssertionError("forged data was accepted")
    with suppress(CorruptRecord):
        key.decrypt_digest(data)
        raise AssertionError("a forged checksum was accepted")


def fuzz_outbound(data: bytes) -> None:
    """An MQTT broker's packets read back unchanged, and a proxy's variables cannot add a header."""
    with suppress(ValueError):
        if found := mqtt_packets.take_packet(bytearray(data)):
            assert mqtt_packets.take_packet(bytearray(mqtt_packets.packet(*found))) == found
            mqtt_packets.limits_of(found[1])
    address, _, exceptions = data.decode(errors="surrogateescape").partition("|")
    with suppress(ProxyError):
        proxy = proxy_for("http://192.0.2.1", {"http_proxy": address, "no_proxy": exceptions})
        assert proxy is None or proxy.header_lines.count("\n") <= 1


def fuzz_replication(data: bytes) -> None:
    """Replication rules and merge batches: accepted rules can be stored, and their document reads back unchanged."""
    with _refusals_are_answers():
        for entry in decode_batch(None, data).entries:
            provenance_of(entry.headers)
            new_object(entry.headers)
    with _refusals_are_answers():
        value = REPLICATION.parse(xml.decode(data, bytes_max=DELETE_XML_BYTES_MAX))
        assert REPLICATION.codec.decode(REPLICATION.codec.encode(value)) == value
        rendered = xml.document(REPLICATION.root, REPLICATION.render(value))
        assert REPLICATION.parse(xml.decode(rendered, bytes_max=len(rendered))) == value


def fuzz_minio_target(data: bytes) -> None:
    """Targets from `mc replicate`: an accepted one has its own keys, and reaches one bucket."""
    with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError, ObjstoreError):
        remote = msgspec.json.decode(data, type=remote_targets.RemoteTarget)
        target = remote_targets.target_of(remote, "box", bytes(16))
        assert not target.uses_server_credentials
        assert target.reaches(remote.targetbucket)
        assert not target.reaches(f"{remote.targetbucket}x")


def fuzz_minio_policy(data: bytes) -> None:
    """Conversion of MinIO's policy dialect: it never fails, and a converted policy needs no further conversion."""
    converted = minio.from_minio(_text(data))
    assert minio.from_minio(converted) == minio.with_admin_resources(converted) == converted
    tidy = tidy_policy(_text(data))
    assert tidy_policy(tidy) == tidy
    with _refusals_are_answers():
        compile_bucket_policy(loose_bucket_policy(data), "box")


def fuzz_distinguished_name(data: bytes) -> None:
    """LDAP DNs: the normal form is printable ASCII, is its own normal form, and names the same entry."""
    try:
        key, normal = dn_key(_text(data)), normalized_dn(_text(data))
    except ValueError:
        return
    assert normal.isascii()
    assert normal.isprintable()
    assert normalized_dn(normal) == normal
    assert readable_dn(normal).isprintable()
    assert normalized_dn(readable_dn(normal)) == normal
    assert dn_key(normal) == key == key.lower()


def fuzz_ldap_filter(data: bytes) -> None:
    """An LDAP filter, and an attribute value on the next line: no value changes the structure of the filled filter."""
    template, _, value = _text(data).partition("\n")
    template = template[:200]  # It comes from the settings, and only the value from the directory.
    for term in ldap_filters.name_terms(template):
        assert term.text in template
        assert all(term.names([value[:30]]))
    for text in (template, ldap_filters.ignoring_case(template)):
        query = ldap_filters.filled(text, value, value)
        assert [query.count(one) for one in "()*"] == [text.count(one) for one in "()*"]


def fuzz_backup_catalog(data: bytes) -> None:
    """The catalog of a backup: any run of rows is restored or reported, and so is any map."""
    with tempfile.TemporaryDirectory() as name:
        drive = Path(name)
        save_chunks([Chunk(0, data)], drive / PACKS_NAME, None)
        with closing(CatalogCopy(drive / "catalog.sqlite")) as catalog:
            unpack_rows(drive, catalog)
        (drive / PACKS_NAME / MAP_NAME).write_bytes(data)
        list(read_chunks(drive / PACKS_NAME, lambda _: None))


def fuzz_etcd_database(data: bytes) -> None:
    """The database of a stopped etcd member: a damaged one is reported as such, and never loops."""
    with suppress(ValueError):
        assert decode_etcd_state(data).cluster_version.isascii()


def fuzz_sqlite_pages(data: bytes) -> None:
    """The pages of a table of three columns, whose root is the second. Damage gives gaps, and never an error or a loop."""
    file, root = PageFile(), SimpleNamespace(get=(2, 3))
    size = file.page_bytes = 512
    file.read = lambda run: {
        page: content
        for page in run
        if len(content := data[(page - 1) * size : page * size]) == size
    }
    connection = SimpleNamespace(execute=lambda *_: root)
    tree = TreeScan(connection, file, "t", Wanted(lambda *_: True, lambda _: True, lambda row: row))

    def steps() -> Iterator[Found[btree_pages.Row]]:
        yield from tree.scan((yield from tree.split([tree.root], 2)))

    for found in steps():
        for row in () if isinstance(found, Gap) else found:
            assert row.start + row.layout.offsets[-1] <= len(row.data)
            with suppress(ValueError):
                assert all(isinstance(row.value(n), int | bytes | None) for n in range(3))
    with suppress(*btree_pages.PARSE_ERRORS):
        cells, children = btree_pages.parse_page(data[size : size + 65_536], 3)
        assert len(children) in {0, len(cells) + 1}


_MINIO_SECRETS: Final = Secrets(kms_key="test:" + "A" * 43 + "=")


def fuzz_minio_xlmeta(data: bytes) -> None:
    """An `xl.meta` file, and its metadata section under a correct length and checksum."""
    body, _, inline = data[13:].rpartition(b"\xce")
    checksum = xxhash.xxh64_digest(body)[4:]
    repaired = data[:8] + b"\xc6" + len(body).to_bytes(4) + body + b"\xce" + checksum + inline[4:]
    for file in (data, repaired):
        with suppress(ItemError):
            xlmeta.inline_offsets(file, xlmeta.parse(file))


def fuzz_minio_records(data: bytes) -> None:
    """`format.json`, `fs.json` and stored checksums."""
    for parse in (parse_format, parse_fs_json, checksum_headers):
        with suppress(ItemError):
            parse(data)
    assert len(bitrot_hash(data[:100])) == 32


def fuzz_minio_s2(data: bytes) -> None:
    """A compressed stream, and its first block under a correct length: chunk boundaries do not change the result."""

    def result(*chunks: bytes) -> list[int] | None:
        with suppress(ItemError):
            return [hash(block) for block in s2.decompress(chunks)]
        return None

    assert result(data) == result(*(data[at : at + 7] for at in range(0, len(data), 7)))
    result(data[:11], len(data[14:]).to_bytes(3, "little"), data[14:])


def fuzz_minio_encryption(data: bytes) -> None:
    """Lines of encryption metadata, or a DARE stream, of which nothing is accepted without its key."""
    lines = (line.partition(b": ") for line in data.splitlines())
    system = {f"x-minio-internal-server-side-encryption-{_text(one[0])}": one[2] for one in lines}
    with suppress(ItemError):
        unseal(_MINIO_SECRETS, "box", b"ctx/one", system)
    key = ObjectKey(bytes(32), is_multipart=True, is_sse_kms=False)
    assert not key.checksum(data)
    with suppress(ItemError):
        assert not any(key.decrypt([data], 1))
    with suppress(ItemError):
        key.etag(_text(data))


def fuzz_minio_system_files(data: bytes) -> None:
    """A path below `.minio.sys`, and the file's content on the next line. Without a path, it is the claims of a signed token."""
    path, _, content = data.partition(b"\n")
    if not path:
        signed = b"e30." + base64.urlsafe_b64encode(content)
        token = signed + b"." + base64.urlsafe_b64encode(hmac.digest(b"s", signed, "sha512"))
        path = b"config/iam/service-accounts/a/identity.json"
        content = b'{"secretKey":"s","parentUser":"ann","sessionToken":"%s"}' % token.rstrip(b"=")
    stored = {_text(path): content}
    files = SimpleNamespace(secrets=_MINIO_SECRETS, read=stored.get, paths=lambda _: iter(stored))
    server_warnings(files)
    feature_warnings(files)
    for translate in (
        translate_quota,
        translate_tags,
        lambda text: translate_notification(text, ["webhook-_"]),
    ):
        with suppress(ItemError, ObjstoreError):
            translate(content)
    with suppress(ItemError):
        bucket_documents(files, "locked")
    with suppress(ItemError):
        export = read_identities(files)
        for policy in (export.policies.get("deny"), *(a.limit for a in export.svcaccts.values())):
            converted_policy(policy or {})


def fuzz_compressed_body(data: bytes) -> None:
    """Two bytes of original length, a frame and its index. Both get correct checksums, so that they are parsed."""
    size, stored = int.from_bytes(data[:2]), data[2:]
    frame = stored[:-12] + xxhash.xxh3_64_digest(stored[:-12])
    for body in (stored, frame + len(frame).to_bytes(4)):
        compression = Compression(1, FRAME_BYTES, len(body), xxhash.xxh3_64_intdigest(body[-4:]))
        with suppress(UnreadableData):
            assert len(decompress_whole(body, compression, size)) == size


def fuzz_minio_config(data: bytes) -> None:
    """A line of `mc admin config set`."""
    with suppress(QueryRefusal, InvalidArgument):
        line = ConfigLine.parse(_text(data))
        if line.subsystem in {f"notify_{kind}" for kind in NOTIFY_KINDS}:
            target = changed_target(line, None, line.pairs())
            assert settings_of(changed_target(line, target, {})) == settings_of(target)
        else:
            setting = changed_setting(CompressionSetting(), line.pairs())
            assert b"allow_encryption" in data or not setting.allows_encrypted


def fuzz_minio_trace(data: bytes) -> None:
    """The threshold of `mc admin trace`, and the query of a traced request."""
    with suppress(QueryRefusal):
        assert parse_threshold(_text(data)) >= 0
    shown = redacted_query(b"LDAPPassword=\xff-secret&" + data)
    assert shown.isprintable()
    assert "\xff-secret" not in shown or b"-secret" in data


def fuzz_setup(data: bytes) -> None:
    """A setup file survives the way to the server, and its bucket settings survive an export."""
    with suppress(SetupError):
        decode_setup(_text(data))
    try:
        setup = Setup(parse_setup(_text(data), lambda _: "{}"), {})
    except (SetupError, ValueError, RecursionError):
        return
    for bucket in decode_setup(setup.encode()).file.buckets.values():
        for name, row in SETTINGS.items():
            shown = {}
            with Problems().at(name):
                shown = show_settings({name: (value := getattr(bucket, name)) and row.parse(value)})
            if shown:
                again = getattr(msgspec.convert(shown, type(bucket)), name)
                assert show_settings({name: row.parse(again)}) == shown


PARSERS: Final[dict[str, Callable[[bytes], None]]] = {
    name.removeprefix("fuzz_"): function
    for name, function in list(globals().items())
    if name.startswith("fuzz_")
}
"""By name, which is the name of its folder in the corpus."""
