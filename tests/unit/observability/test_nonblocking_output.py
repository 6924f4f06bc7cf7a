"""Output that never harms its writer."""

from __future__ import annotations

import io
import os

from objstore.observability.nonblocking_output import NonBlockingOutput


def test_output_whose_reader_is_gone_fails_nobody() -> None:
    """A log line to a closed terminal or pipe must not cost a request, nor the interpreter its exit code."""
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "w", encoding="utf-8") as stream:
        output = NonBlockingOutput(stream)
        for _ in range(2):
            output.write("drain_started\n")
            output.flush()


def test_letters_that_the_locale_lacks_are_written_as_numbers() -> None:
    """Services run without a locale; the name of a directory must not end the start."""
    stream = io.TextIOWrapper(io.BytesIO(), encoding="ascii")
    NonBlockingOutput(stream).write("Data  /mnt/größe\n")
    stream.flush()
    assert stream.buffer.getvalue() == b"Data  /mnt/gr\\xf6\\xdfe\n"


def test_a_reader_that_takes_nothing_holds_nobody_up() -> None:
    """A collector of logs that hangs, or Ctrl-S in a terminal, would stop every request; later it gets new lines."""
    reader, writer = os.pipe()
    with open(reader, "rb", buffering=0) as read, open(writer, "w", encoding="utf-8") as stream:
        output = NonBlockingOutput(stream)
        for _ in range(100):
            output.write("x" * 1_500 + "\n")
        assert len(read.read(1 << 20)) <= 1 << 16
        output.write("after\n")
        assert read.read(100) == b"after\n"
