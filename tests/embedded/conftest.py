"""The tests of this folder run the backend rallypoint-embedded on hosts in network namespaces."""

import contextlib
import os
import pathlib
from collections.abc import Iterator

import pytest
from lan_job import LanJob


@pytest.fixture
def job(tmp_path: pathlib.Path) -> Iterator[LanJob]:
    if os.geteuid() != 0:
        pytest.skip("namespaces need root")
    with contextlib.closing(LanJob(tmp_path, "abcde")) as made:
        yield made
        print(made.output())
