"""The script of each command in public_table.py. It does one all-reduce, and saves what it was told in RANK.json."""

import argparse
import json
import os
import pathlib
import socket
import time

import torch
import torch.distributed as dist


def step(options: argparse.Namespace) -> None:
    if options.tcp:
        address = f"tcp://{os.environ['MASTER_ADDR']}:{os.environ['MASTER_PORT']}"
        dist.init_process_group("gloo", address, rank=int(os.environ["RANK"]), world_size=int(os.environ["WORLD_SIZE"]))
    else:
        dist.init_process_group("gloo")
    total = torch.ones(1)
    dist.all_reduce(total)
    seen = {**os.environ, "--local_rank": options.local_rank, "sum": int(total.item()), "time": time.time()}
    master_ip = socket.gethostbyname(os.environ["MASTER_ADDR"])
    seen["master's ip"] = socket.gethostbyname(socket.gethostname()) if master_ip == "127.0.0.1" else master_ip
    pathlib.Path(f"{dist.get_rank()}.json").write_text(json.dumps(seen))
    dist.barrier()
    dist.destroy_process_group()


def step_in_child(index: int, options: argparse.Namespace) -> None:
    os.environ.update(RANK=str(index), LOCAL_RANK=str(index), WORLD_SIZE=str(options.spawn))
    os.environ.update(MASTER_ADDR="127.0.0.1", MASTER_PORT="50000")
    options.tcp = True
    step(options)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--local_rank", "--local-rank", help="torch.distributed.launch and deepspeed pass it")
    parser.add_argument("--tcp", action="store_true", help="initializes with tcp:// in place of env://")
    parser.add_argument("--spawn", type=int, help="starts so many workers itself, without a launcher")
    options, _ = parser.parse_known_args()
    if options.spawn:
        torch.multiprocessing.spawn(step_in_child, (options,), options.spawn)
    else:
        step(options)


if __name__ == "__main__":
    main()
