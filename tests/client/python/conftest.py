"""Fixtures for tests of the Python package, which is used from the source."""
import os
import secrets
from unittest import mock

import pytest

from cluster import Cluster, find_binary, find_c_library

os.environ["RALLYPOINT_C_LIBRARY"] = find_c_library()
os.environ["RALLYPOINT_BINARY"] = find_binary()


@pytest.fixture(autouse=True)
def own_environment():
    """The plug-in sets RALLYPOINT_ENDPOINTS and more for its workers, which must not reach the next test."""
    with mock.patch.dict(os.environ):
        yield


@pytest.fixture
def endpoints(cluster):
    return ",".join(f"127.0.0.1:{node.client_port}" for node in cluster.nodes)


@pytest.fixture
def client(endpoints):
    import rallypoint
    with rallypoint.Client(endpoints) as made:
        yield made


@pytest.fixture(scope="module")
def shared():
    """A client of one member that all tests of a file share. Each test keeps its keys under `prefix`."""
    import rallypoint
    with Cluster(1, binary=find_binary()) as cluster, rallypoint.Client("127.0.0.1", port=cluster.nodes[0].client_port) as made:
        yield made


@pytest.fixture
def prefix():
    return secrets.token_hex(4) + "/"
