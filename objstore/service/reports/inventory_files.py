"""The files of an inventory report: gzip CSV, Parquet or ORC data files, and the manifests that list them.

A `DataFileWriter` blocks, so its methods run in a thread. It holds one compressed file in memory.
"""

from __future__ import annotations

import csv
import hashlib
import io
import json
import re
import zlib
from collections.abc import Sequence
from importlib import import_module
from typing import Any, Final, Protocol
from urllib.parse import quote

from objstore.s3.configurations.inventory import BUCKET_ARN, MAP_FIELDS, Inventory
from objstore.s3.objects.object_lock import date_text
from objstore.s3.syntax.dates import iso_date
from objstore.service.reports.inventory import Run
from objstore.service.reports.inventory_rows import columns_of

__all__ = ["DataFileWriter", "manifests", "open_data_file"]

_ROW_GROUP_PAGES: Final = 16
_GZIP_WINDOW_BITS: Final = 16 + zlib.MAX_WBITS
"""The 16 selects the header and trailer of gzip."""
_TYPES: Final = {
    "bool": ("bool", "boolean {}", "boolean"),
    "size": ("int64", "int64 {}", "bigint"),
    "time": ("timestamp[ms]", "int64 {} (TIMESTAMP_MILLIS)", "timestamp"),
    "text": ("string", "binary {} (STRING)", "string"),
    "map": (
        "",
        "group {} (MAP) {{ repeated group key_value {{ required binary key (STRING); optional binary value (STRING); }} }}",
        "map<string,string>",
    ),
}
"""The types of columns in Arrow, in a Parquet schema and in an ORC schema."""


class DataFileWriter(Protocol):
    """Encodes one data file into a buffer."""

    suffix: str
    content_type: str

    def write(self, columns: Sequence[list[Any]]) -> None: ...

    def close(self) -> None: ...


def open_data_file(inventory: Inventory, buffer: io.BytesIO) -> DataFileWriter:
    names = columns_of(inventory)
    if inventory.format == "CSV":
        return _CsvWriter(names, buffer)
    return _ArrowWriter(names, buffer, inventory.format)


class _CsvWriter:
    """As on AWS, there is no header row, every field is quoted, and keys are URL-encoded."""

    suffix = "csv.gz"
    content_type = "application/x-gzip"

    def __init__(self, names: Sequence[str], buffer: io.BytesIO) -> None:
        self._names = names
        self._buffer = buffer
        # Unlike a `GzipFile`, a compressor need not be closed when its job is cancelled.
        self._compressor = zlib.compressobj(level=6, wbits=_GZIP_WINDOW_BITS)

    def write(self, columns: Sequence[list[Any]]) -> None:
        text = io.StringIO()
        rows = zip(*map(_csv_column, self._names, columns), strict=True)
        csv.writer(text, quoting=csv.QUOTE_ALL, lineterminator="\n").writerows(rows)
        self._buffer.write(self._compressor.compress(text.getvalue().encode()))

    def close(self) -> None:
        self._buffer.write(self._compressor.flush())


class _ArrowWriter:
    content_type = "application/octet-stream"

    def __init__(self, names: Sequence[str], buffer: io.BytesIO, file_format: str) -> None:
        self.suffix = file_format.lower()
        self._arrow = arrow = import_module("pyarrow")
        text_map = arrow.map_(arrow.string(), arrow.string())
        self._schema = arrow.schema(
            arrow.field(_snake(name), _TYPES[_kind(name)][0] or text_map, not _is_required(name))
            for name in names
        )
        self._pages: list[Any] = []
        module = import_module(f"pyarrow.{self.suffix}")
        if file_format == "ORC":
            self._writer = module.ORCWriter(buffer, compression="zlib", stripe_size=4 * 1024 * 1024)
        else:
            self._writer = module.ParquetWriter(buffer, self._schema, compression="snappy")

    def write(self, columns: Sequence[list[Any]]) -> None:
        self._pages.append(self._arrow.table(list(columns), schema=self._schema))
        if len(self._pages) >= _ROW_GROUP_PAGES:
            self._write_pages()

    def close(self) -> None:
        self._write_pages()
        self._writer.close()

    def _write_pages(self) -> None:
        if self._pages:
            self._writer.write(self._arrow.concat_tables(self._pages))
            self._pages = []


def manifests(source: str, inventory: Inventory, run: Run) -> list[tuple[str, bytes, str]]:
    """Return the key, content and type of each manifest file, in the order of delivery. The checksum marks a complete report."""
    folder, date = inventory.folder(source), iso_date(run.started)[:16].replace(":", "-")
    keys = [f"{folder}data/{file.name}" for file in run.files]
    document = {
        "sourceBucket": source,
        "destinationBucket": BUCKET_ARN + inventory.bucket,
        "version": "2016-11-30",
        "creationTimestamp": str(run.started),
        "fileFormat": inventory.format,
        "fileSchema": _schema(inventory),
        "files": [
            {"key": key, "size": file.size, "MD5checksum": file.md5.hex()}
            for key, file in zip(keys, run.files, strict=True)
        ],
    }
    manifest = json.dumps(document, indent=2).encode()
    checksum = hashlib.md5(manifest, usedforsecurity=False).hexdigest() + "\n"
    links = "".join(f"s3://{inventory.bucket}/{key}\n" for key in keys)
    return [
        (f"{folder}{date}Z/manifest.json", manifest, "application/json"),
        (f"{folder}hive/dt={date.replace('T', '-')}/symlink.txt", links.encode(), "text/plain"),
        (f"{folder}{date}Z/manifest.checksum", checksum.encode(), "text/plain"),
    ]


def _schema(inventory: Inventory) -> str:
    names = columns_of(inventory)
    if inventory.format == "CSV":
        return ", ".join(names)
    if inventory.format == "ORC":
        return f"struct<{','.join(f'{_snake(name)}:{_TYPES[_kind(name)][2]}' for name in names)}>"
    fields = (
        f"{'required' if _is_required(name) else 'optional'} {_TYPES[_kind(name)][1].format(_snake(name))};"
        for name in names
    )
    return f"message s3.inventory {{ {' '.join(fields)} }}".replace("};", "}")


def _csv_column(name: str, values: list[Any]) -> list[Any]:
    if name == "Key":
        return list(map(quote, values))
    if _kind(name) == "bool":
        return [None if value is None else str(value).lower() for value in values]
    if _kind(name) == "time":
        return [None if value is None else date_text(value) for value in values]
    if _kind(name) == "map":
        return [None if value is None else json.dumps(value) for value in values]
    return values


def _kind(name: str) -> str:
    if name in MAP_FIELDS:
        return "map"
    if name.startswith("Is"):
        return "bool"
    return "time" if name.endswith("Date") else "size" if name == "Size" else "text"


def _is_required(name: str) -> bool:
    return name in {"Bucket", "Key"}


def _snake(name: str) -> str:
    return re.sub(r"(?<=.)(?=[A-Z])", "_", name).lower()
