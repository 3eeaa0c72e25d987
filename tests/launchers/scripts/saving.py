"""Makes steps until the file `finish` exists, and saves only when Rallypoint asks. Rank 0 notes each step in `steps`."""

import os
import socket
import time
from pathlib import Path

import rallypoint
import torch
import torch.distributed as dist

dist.init_process_group("gloo")
job, checkpoint, finished = rallypoint.Job.current(), Path("checkpoint"), torch.zeros(1)
first = step = int(checkpoint.read_text()) if checkpoint.exists() else 0
batches = iter(torch.utils.data.DataLoader(range(10**6), num_workers=1, multiprocessing_context="fork"))
while not finished.item():
    next(batches)
    time.sleep(0.1)
    finished.fill_(os.path.exists("finish"))
    dist.all_reduce(finished)
    step += 1
    if dist.get_rank() == 0:
        with open("steps", "a") as file:
            print(step, file=file)
    if job.should_save():
        if dist.get_rank() == 0:
            checkpoint.write_text(str(step))
        job.saved()
    if step == first + 2:  # All ranks have called should_save() by now.
        print(f"{socket.gethostname()} is rank {dist.get_rank()} of {dist.get_world_size()}", flush=True)
dist.destroy_process_group()
