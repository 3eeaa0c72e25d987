"""A worker for test_goodput.py. It logs each step, and plants one fault in each of the first three rounds."""

import json
import os
import pathlib
import sys
import threading
import time

import rallypoint
import torch
import torch.distributed as dist

STEPS, CHECKPOINT_EVERY, STEP_SECONDS = 80, 20, 0.15
FAULTS = {15: "crash", 35: "hang", 55: "vanish"}


def plant(fault: str, directory: pathlib.Path) -> None:
    """Does nothing if an earlier worker has planted it."""
    if (directory / fault).exists():
        return
    (directory / fault).touch()
    if fault == "crash":
        os._exit(3)
    threading.Event().wait()  # For "vanish", the test kills this node.


def main() -> None:
    directory = pathlib.Path(sys.argv[1])
    checkpoint = directory / "checkpoint"
    dist.init_process_group("gloo")
    job = rallypoint.Job.current()
    first = int(checkpoint.read_text()) + 1 if checkpoint.exists() else 1
    with (directory / f"steps-{os.getpid()}.jsonl").open("w", buffering=1) as log:
        for step in range(first, STEPS + 1):
            time.sleep(STEP_SECONDS)
            dist.all_reduce(torch.ones(1))
            print(json.dumps({"attempt": job.attempt, "step": step, "time": time.monotonic()}), file=log)
            job.report(step=step)
            if step % CHECKPOINT_EVERY == 0 and dist.get_rank() == 0:
                checkpoint.write_text(str(step))
            if step in FAULTS and job.node == "bad":
                plant(FAULTS[step], directory)
    dist.barrier()


if __name__ == "__main__":
    main()
