"""Makes environments of this checkout from hashed lock files; needs Python 3.11 or later and nothing else.

    python3 tools/bootstrap.py serve                .venv/           what `make run` needs
    python3 tools/bootstrap.py dev                  .venv/           everything to run, test and build
    python3 tools/bootstrap.py clients              .venv-clients/   clients of other people that tests drive
    python3 tools/bootstrap.py clients-boto3-1.34   .venv-clients-boto3-1.34/   and so on: clients that cannot
                                                     live beside others, each named like its lock file
    python3 tools/bootstrap.py s3tests              .venv-s3tests/   what the public S3 suite needs

`--this-python`, which `make PYTHON=...` gives, insists on the interpreter that runs this.

The work is done in `environments.py`. This file keeps to what every Python since 2.7 can read, so that an old one can hand over
to a newer one, or say that it is too old.
"""

import os
import subprocess
import sys

PYTHON_MIN = (3, 11)
NEWER = ["python3.15", "python3.14", "python3.13", "python3.12", "python3.11"]


def starts(name):
    """Tell whether there is an interpreter of this name on PATH that runs."""
    with open(os.devnull, "w") as nowhere:
        try:
            return subprocess.call([name, "-c", ""], stdout=nowhere, stderr=nowhere) == 0
        except OSError:
            return False


def leave_old_python(arguments):
    """Run this again with a newer Python; where there is none, or this one was asked for, say what to do."""
    found = [name for name in NEWER if starts(name)]
    if found and "--this-python" not in arguments:
        os.execvp(found[0], [found[0], "-EsS"] + arguments)
    version = "%d.%d.%d" % sys.version_info[:3]
    wanted = found[0] if found else "python3.14"
    how = " (brew install python@3.14, or from python.org)" if sys.platform == "darwin" else ""
    first = "" if found else "install a newer one%s, then " % how
    sys.exit(
        "setup: Python %s is too old, objstore needs 3.11 or later: %smake PYTHON=%s run"
        % (version, first, wanted)
    )


if __name__ == "__main__":
    if sys.version_info < PYTHON_MIN:
        leave_old_python(sys.argv)
    try:
        from environments import main

        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit("setup: interrupted; run the same command to try again")
