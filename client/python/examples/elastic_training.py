"""An elastic training loop that goes on from its last checkpoint when nodes are lost or come.

    torchrun --nnodes=1:3 --rdzv_backend=rallypoint-embedded --rdzv_endpoint=node1,node2,node3 --max_restarts=10 \
        elastic_training.py --steps 300 --checkpoint /shared/demo.pt

The batch of each step is the same for any number of workers, so the result is that of an undisturbed run.
"""
import argparse
import os
import time

import torch
import torch.distributed as dist

import rallypoint

ROWS, COLUMNS, RATE = 240, 4, 0.05


def main():
    options = argparse.ArgumentParser()
    options.add_argument("--steps", type=int, default=300)
    options.add_argument("--every", type=int, default=10, help="steps between checkpoints")
    options.add_argument("--pause", type=float, default=0.02)
    options.add_argument("--checkpoint", required=True)
    options = options.parse_args()

    dist.init_process_group("gloo")
    rank, world = dist.get_rank(), dist.get_world_size()
    job, round_number = rallypoint.Job.current(), os.environ["RALLYPOINT_ROUND"]

    rows = torch.arange(ROWS, dtype=torch.float64)
    inputs = torch.stack([torch.cos(rows * (column + 1) * 0.7) for column in range(COLUMNS)], dim=1)
    targets = inputs @ torch.tensor([3.0, -1.0, 0.5, 2.0], dtype=torch.float64)
    weights, step = torch.zeros(COLUMNS, dtype=torch.float64), 0
    if os.path.exists(options.checkpoint):
        saved = torch.load(options.checkpoint)
        weights, step = saved["weights"], saved["step"]
    if rank == 0:
        print(f"round {round_number}: world of {world}, from step {step}", flush=True)

    while step < options.steps:
        step += 1
        mine, wanted = inputs[rank::world], targets[rank::world]
        gradient = 2.0 / ROWS * (mine.T @ (mine @ weights - wanted))
        dist.all_reduce(gradient)
        weights -= RATE * gradient
        if step % options.every == 0 or step == options.steps:
            job.report(step=step)
            if rank == 0:
                with job.checkpointing():
                    torch.save({"weights": weights, "step": step}, options.checkpoint + ".new")
                    os.replace(options.checkpoint + ".new", options.checkpoint)
        time.sleep(options.pause)
    if rank == 0:
        print(f"round {round_number}: weights " + " ".join(f"{weight:.12f}" for weight in weights), flush=True)
    dist.barrier()
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
