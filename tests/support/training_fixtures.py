"""Fixtures that run the example training, and compute the weights that it must reach."""

import math
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster
from training import Training

SAME = {"rel": 1e-9}


@pytest.fixture
def train(cluster: Cluster, tmp_path: Path) -> Iterator[Callable[..., Training]]:
    trainings = []

    def make(nodes: str, name: str = "training", **options: Any) -> Training:
        options.setdefault("endpoints", ",".join(f"127.0.0.1:{node.client_port}" for node in cluster.nodes))
        trainings.append(Training(tmp_path / name, nodes, **{"run": name, **options}))
        return trainings[-1]

    yield make
    for training in trainings:
        training.stop()


@pytest.fixture(scope="session")
def undisturbed() -> list[float]:
    """The weights after 300 steps, in plain Python: one worker, nobody lost."""
    rows, columns, rate = 240, 4, 0.05
    inputs = [[math.cos(row * (column + 1) * 0.7) for column in range(columns)] for row in range(rows)]
    targets = [sum(a * b for a, b in zip(row, [3.0, -1.0, 0.5, 2.0])) for row in inputs]
    weights = [0.0] * columns
    for _ in range(300):
        errors = [sum(a * w for a, w in zip(row, weights)) - target for row, target in zip(inputs, targets)]
        weights = [
            w - rate * 2.0 / rows * sum(row[c] * e for row, e in zip(inputs, errors)) for c, w in enumerate(weights)
        ]
    return weights
