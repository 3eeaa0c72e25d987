"""An ordinary DDP script, which knows nothing of Rallypoint. Files in its folder cause faults, and it logs each step.

plain_training.py FOLDER

missing    The script fails before its first step.
hang       Rank 1 stands still for as long as this file exists.
error      Rank 1 removes this file, and fails with its text.
slow       Each step takes four times as long.
stop       The script ends.
"""

import json
import os
import pathlib
import sys
import time

import torch
import torch.distributed as dist

STEP_SECONDS = 0.1
CHECKPOINT_STEPS = 50


def wait_for_faults(folder: pathlib.Path) -> None:
    while dist.get_rank() == 1 and (folder / "hang").exists():
        time.sleep(0.2)
    if dist.get_rank() == 1 and (folder / "error").exists():
        text = (folder / "error").read_text()
        (folder / "error").unlink()
        raise RuntimeError(text)
    time.sleep(STEP_SECONDS * (4 if (folder / "slow").exists() else 1))


def train(folder: pathlib.Path) -> None:
    dist.init_process_group("gloo")
    model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(8, 1))
    optimizer = torch.optim.AdamW(model.parameters())
    checkpoint, step = folder / "checkpoint.pt", 0
    if checkpoint.exists():
        step, weights, state = torch.load(checkpoint)
        model.load_state_dict(weights)
        optimizer.load_state_dict(state)
    must_stop = torch.zeros(1)
    with open(folder / f"steps-{os.getpid()}.jsonl", "w", buffering=1) as log:
        while not must_stop:
            wait_for_faults(folder)
            optimizer.zero_grad()
            model(torch.randn(4, 8)).square().mean().backward()
            optimizer.step()
            step += 1
            if dist.get_rank() == 0:
                print(json.dumps({"pid": os.getpid(), "step": step, "time": time.time()}), file=log)
                if step % CHECKPOINT_STEPS == 0:
                    torch.save((step, model.state_dict(), optimizer.state_dict()), folder / "new.pt")
                    os.replace(folder / "new.pt", checkpoint)
            must_stop += (folder / "stop").exists()
            dist.all_reduce(must_stop)
    dist.destroy_process_group()


if __name__ == "__main__":
    if pathlib.Path(sys.argv[1], "missing").exists():
        raise FileNotFoundError("train.bin")
    train(pathlib.Path(sys.argv[1]))
