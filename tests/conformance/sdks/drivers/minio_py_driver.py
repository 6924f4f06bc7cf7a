"""Driver for minio-py's functional tests that continues after a failure. Arguments: the tests' file, and parts of test names."""

import runpy
import sys
from contextlib import suppress
from functools import partial

main = runpy.run_path(sys.argv[1])["main"]
suite = main.__globals__
call_test = suite["_call_test"]


def call_and_continue(function, **options) -> None:
    test = partial(function)
    test.__name__ = function.__name__ + ("[SSE-C]" if options else "")
    if any(part in test.__name__ for part in sys.argv[2:] or [""]):
        with suppress(suite["TestFailed"]):
            call_test(test, **options)


suite["_call_test"] = call_and_continue
main()
