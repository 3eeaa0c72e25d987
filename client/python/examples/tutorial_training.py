"""The training script of docs/tutorial.md and deploy/quickstart. It trains until it is stopped, and hangs on demand.

    rallypoint-torchrun --nnodes=1:2 --rdzv_endpoint=127.0.0.1:2379 --rdzv_id=demo tutorial_training.py

It keeps its checkpoint in the current folder. Rank 1 hangs for as long as that folder has a file named `hang`.
"""

import os
import time

import torch
import torch.distributed as dist

import rallypoint

CHECKPOINT = "checkpoint.pt"
STEP_SECONDS = 0.2


def load_batch(rank: int) -> tuple[torch.Tensor, torch.Tensor]:
    while rank == 1 and os.path.exists("hang"):
        time.sleep(0.1)  # A real job would wait like this for a file server that does not answer.
    inputs = torch.randn(32, 4)
    return inputs, inputs @ torch.tensor([3.0, -1.0, 0.5, 2.0])


def main() -> None:
    dist.init_process_group("gloo")
    rank, world_size = dist.get_rank(), dist.get_world_size()
    job = rallypoint.Job.current()
    step, weights = torch.load(CHECKPOINT) if os.path.exists(CHECKPOINT) else (0, torch.zeros(4))
    print(f"rank {rank} of {world_size} starts after step {step}", flush=True)

    while True:
        inputs, targets = load_batch(rank)
        gradient = inputs.T @ (inputs @ weights - targets) / len(inputs)
        dist.all_reduce(gradient)
        weights -= 0.05 * gradient / world_size
        time.sleep(STEP_SECONDS)
        step += 1
        job.report(step=step)
        if job.should_save():  # It is true on all ranks at the same step, for example before a node is drained.
            if rank == 0:
                torch.save((step, weights), CHECKPOINT + ".new")
                os.replace(CHECKPOINT + ".new", CHECKPOINT)
                print(f"rank 0 has saved step {step}", flush=True)
            job.saved()


if __name__ == "__main__":
    main()
