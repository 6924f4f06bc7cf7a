"""ISA-L bindings for Reed-Solomon coding. Calls work in place, without copies, and release the GIL.

The library comes from the PyECLib wheel or from the system. PyECLib's own functions are not used, because they copy every block
four times.
"""

from __future__ import annotations

import functools
import importlib.util
from collections.abc import Callable, Sequence
from itertools import accumulate, repeat
from pathlib import Path
from typing import Any, Final

from objstore.model.objects import Scheme
from objstore.storage.format import Buffer

__all__ = ["combine", "require"]

_DECLARATIONS: Final = """
void gf_gen_cauchy1_matrix(unsigned char *a, int m, int k);
int gf_invert_matrix(unsigned char *in, unsigned char *out, const int n);
unsigned char gf_mul(unsigned char a, unsigned char b);
void ec_init_tables(int k, int rows, unsigned char *a, unsigned char *gftbls);
void ec_encode_data(int len, int k, int rows, unsigned char *gftbls, unsigned char **data, unsigned char **coding);
"""
_TABLE_BYTES: Final = 32
"""The size of ISA-L's table for one coefficient."""
_SYSTEM_NAME: Final = "libisal.so.2"


def require() -> None:
    """Raise `ImportError` if ISA-L is not installed."""
    _library()


def combine(
    scheme: Scheme,
    sources: tuple[int, ...],
    wanted: tuple[int, ...],
    shards: Sequence[Buffer],
    take: Callable[[int], Buffer] = bytearray,
    *,
    is_vandermonde: bool = False,
) -> list[Buffer]:
    """Compute a range of the `wanted` shards from that range of the k shards numbered `sources`. `take` allocates the results.

    objstore's shards use a Cauchy matrix, and MinIO's a Vandermonde matrix.
    """
    ffi, library = _library()
    size = len(shards[0])
    made = [take(size) for _ in wanted]
    buffers: list[Any] = []
    try:
        buffers.extend(map(ffi.from_buffer, repeat("unsigned char[]"), (*shards, *made)))
        tables = _tables(scheme, sources, wanted, is_vandermonde=is_vandermonde)
        given, taken = buffers[: len(shards)], buffers[len(shards) :]
        library.ec_encode_data(size, scheme.k, len(wanted), tables, given, taken)
    finally:
        # Release the buffers explicitly: Python 3.11 crashes if it collects a memoryview that is still exported, as from a
        # traceback.
        for buffer in buffers:
            ffi.release(buffer)
    return made


@functools.lru_cache(maxsize=1024)
def _tables(
    scheme: Scheme, sources: tuple[int, ...], wanted: tuple[int, ...], *, is_vandermonde: bool
) -> Any:
    """Return ISA-L's multiplication tables for computing the wanted shards from the sources."""
    ffi, library = _library()
    k = scheme.k
    if is_vandermonde:
        powers = (accumulate([x] * (k - 1), library.gf_mul, initial=1) for x in range(scheme.width))
        rows = list(map(bytes, powers))
    else:
        generator = ffi.new("unsigned char[]", scheme.width * k)
        library.gf_gen_cauchy1_matrix(generator, scheme.width, k)
        rows = [bytes(generator[row * k : row * k + k]) for row in range(scheme.width)]
    inverse = ffi.new("unsigned char[]", k * k)
    library.gf_invert_matrix(b"".join(rows[source] for source in sources), inverse, k)
    factors = bytearray()
    for shard in wanted:
        for column in range(k):
            factor = 0
            for data in range(k):
                factor ^= library.gf_mul(rows[shard][data], inverse[data * k + column])
            factors.append(factor)
    tables = ffi.new("unsigned char[]", _TABLE_BYTES * k * len(wanted))
    library.ec_init_tables(k, len(wanted), bytes(factors), tables)
    return tables


@functools.cache
def _library() -> tuple[Any, Any]:
    import cffi  # noqa: PLC0415 - not every machine has the library, and stores with only copies do not need it

    ffi = cffi.FFI()
    ffi.cdef(_DECLARATIONS)
    found = importlib.util.find_spec("pyeclib")
    folder = Path(found.origin).parents[1] if found and found.origin else Path()
    bundled = sorted(map(str, folder.glob("pyeclib.libs/libisal*.so*"))) if found else []
    for name in (*bundled, _SYSTEM_NAME):
        try:
            return ffi, ffi.dlopen(name)
        except OSError as error:
            missing = error
    raise ImportError(f"ISA-L is not available: {missing}") from missing
