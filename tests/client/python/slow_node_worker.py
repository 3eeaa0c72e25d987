"""slow_node_worker.py BACKEND DIRECTORY: trains until the file `finish` exists. Rank 1 works twice as long as rank 0."""

import os
import pathlib
import sys
import time

import torch
import torch.distributed as dist

backend, directory = sys.argv[1:]
work, wait = time.sleep, int
if backend == "nccl_like":  # Only the device is slow, and the CPUs of all ranks queue their work at once.
    sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "support"))
    import nccl_like

    work, wait = nccl_like.compute, nccl_like.synchronize

dist.init_process_group(backend)
optimizer = torch.optim.SGD([torch.zeros(1, requires_grad=True)], lr=0.1)
finishes = torch.zeros(1)
while not finishes.item():
    finishes.fill_(os.path.exists(f"{directory}/finish"))
    work(0.4 if dist.get_rank() == 1 else 0.2)
    dist.all_reduce(finishes)
    wait()
    optimizer.step()
dist.destroy_process_group()
