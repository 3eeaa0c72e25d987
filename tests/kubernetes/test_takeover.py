"""The move from the last release, which had no chart. RALLYPOINT_RELEASED_BINARY is its server."""

import os
from collections.abc import Callable

import pytest
from kube import HERE, IMAGE, Namespace, load_image

pytestmark = pytest.mark.timeout(2400)


@pytest.mark.parametrize("kube", ["plain"], indirect=True)
def test_the_chart_takes_over_a_running_statefulset(kube: Namespace, figure: Callable[[str], None]) -> None:
    if "RALLYPOINT_RELEASED_BINARY" not in os.environ:
        pytest.skip("set RALLYPOINT_RELEASED_BINARY to the server of the last release")
    load_image(kube.node, os.environ["RALLYPOINT_RELEASED_BINARY"], "released")
    kube.set, kube.service = "store", "store-client"
    kube.shell(f"kubectl apply -f {HERE}/own_statefulset.yaml")
    kube.wait_for_members(3)
    with kube.writing() as failures:
        kube.follow("Move a StatefulSet of your own to the chart")
        kube.wait_for_members(3)
    assert {pod["spec"]["containers"][0]["image"] for pod in kube.pods().values()} == {f"{IMAGE}:0.2.0"}
    assert failures.client == []
    # The old release cuts the open connections at its end, which only a client that repeats its call hides.
    figure(f"{len(failures.http)} of {kube.calls} calls failed, all of plain HTTP")
    assert len(failures.http) <= 3

    # The members keep their old peer URLs and token, which are not the chart's.
    with kube.writing() as failures:
        kube.delete_pods([0], volumes=[0])
        kube.wait_for_members(3)
        kube.upgrade("replicas=5")
        kube.wait_for_members(5)
    assert failures.client == []
