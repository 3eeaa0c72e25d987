"""The training script of restarts.py: DDP with gloo, and nothing of Rallypoint.

Each worker appends `TIME START WORLD_SIZE` to the file steps.NODE after each step; START identifies the process. It raises
when the file fault.NODE appears, and writes the time to raised.
"""

import os
import pathlib
import sys
import time

import torch
import torch.distributed as dist

folder, node, start = pathlib.Path(sys.argv[1]), sys.argv[2], time.time()
dist.init_process_group("gloo")
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(64, 64))
optimizer = torch.optim.SGD(model.parameters(), lr=0.001)
with open(folder / f"steps.{node}", "a", buffering=1) as steps:
    while True:
        if (folder / f"fault.{node}").exists():
            os.replace(folder / f"fault.{node}", folder / "raised")
            (folder / "raised").write_text(str(time.time()))
            raise ValueError("loss is nan")
        optimizer.zero_grad()
        model(torch.randn(8, 64)).square().mean().backward()
        optimizer.step()
        print(time.time(), start, dist.get_world_size(), file=steps)
        time.sleep(0.05)
