"""A worker that executes each line of its input, and answers with the value of `result`. It imports torch on demand."""

import json
import sys
import time
from typing import Any

from rallypoint._worker.save_point import POINT


def load(method: str, strategy: str = "file_descriptor", **options: Any) -> Any:
    import torch

    torch.multiprocessing.set_sharing_strategy(strategy)
    return torch.utils.data.DataLoader(
        [torch.ones(1)] * 8 if method == "fork" else range(8), num_workers=1, multiprocessing_context=method, **options
    )


def train_until_save() -> None:
    while not POINT.should_save():
        time.sleep(0.01)


if __name__ == "__main__":
    for line in sys.stdin:
        exec(line, globals())  # noqa: S102
        print(json.dumps(globals().pop("result", None)), flush=True)
