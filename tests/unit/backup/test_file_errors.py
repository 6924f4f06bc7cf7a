"""Write errors name their file."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from objstore.backup.file_errors import writing


@pytest.mark.parametrize(("named", "shown"), [(None, "target"), ("source", "source")])
def test_an_error_without_a_file_name_gets_one(named, shown):
    """The operator has to know which disk failed; a name that the system gave is more exact."""
    with pytest.raises(OSError, match=f"failed: '{shown}'"), writing(Path("target")):
        raise OSError(errno.EIO, "failed", named)
