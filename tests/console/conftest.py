"""Fixtures of the tests in Chromium.

RALLYPOINT_CONSOLE_FILES=FOLDER takes the files of the console from there, in place of those in the binary.
"""

import os
import pathlib
from collections.abc import Callable, Iterator

import pytest
from cluster import Cluster, Node
from console_browser import Browser
from console_proxy import Proxy
from scene import Scene

FILES = pathlib.Path(os.environ["RALLYPOINT_CONSOLE_FILES"]) if "RALLYPOINT_CONSOLE_FILES" in os.environ else None


@pytest.fixture(scope="session")
def chromium() -> Iterator[Browser]:
    browser = Browser()
    yield browser
    browser.driver.quit()


@pytest.fixture
def browser(chromium: Browser) -> Iterator[Browser]:
    """Every test fails on a script error, a violation of the policy, or a request to another origin."""
    yield chromium
    faults = chromium.take_faults()
    chromium.reset()
    assert faults == []


@pytest.fixture
def make_proxy() -> Iterator[Callable[..., Proxy]]:
    proxies: list[Proxy] = []

    def make(member: Node, path: str = "") -> Proxy:
        proxies.append(Proxy(member.client_port, path, FILES))
        return proxies[-1]

    yield make
    for proxy in proxies:
        proxy.close()


@pytest.fixture
def address_of(make_proxy: Callable[..., Proxy]) -> Callable[[Node], str]:
    return lambda member: make_proxy(member).url if FILES else member.client_url


@pytest.fixture(scope="session")
def scene(binary: str) -> Iterator[Scene]:
    """Tests share it, so they must not change it."""
    with Cluster(3, binary=binary) as cluster:
        scene = Scene(cluster.nodes[0])
        try:
            yield scene.play()
        finally:
            scene.close()
