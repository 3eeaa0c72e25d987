"""The script of all scenarios: scenario_worker.py FOLDER MOMENT FAULT SAVE_SECONDS UPLOAD_PORT [VARIANT...]

It is the same for both backends, except that it calls the job's methods only under the plug-in.
"""

import contextlib
import datetime
import importlib.util
import multiprocessing
import os
import pathlib
import resource
import signal
import sys
import threading
import time
from typing import Any

from scenario_events import Events

FOLDER, MOMENT, FAULT = pathlib.Path(sys.argv[1]), sys.argv[2], sys.argv[3]
SAVE_SECONDS, UPLOAD_PORT, VARIANTS = float(sys.argv[4]), int(sys.argv[5]), sys.argv[6:]
WORLD_SIZE = int(os.environ["WORLD_SIZE"])
RANK = int(os.environ["RANK"]) ^ ("node_0" in VARIANTS)  # Here and in the events, the victim always counts as rank 1.
ROUND = os.environ.get("RALLYPOINT_ROUND")  # None under c10d
EVENTS = Events(FOLDER)
WATCHDOG_SECONDS = 15  # The plug-in suspects a hang after 10 s.
EVALUATION_TICKS = 130  # These take longer than the 10 s for which a worker may idle after the last round.
PAUSE_SECONDS = 3
IDLE_SECONDS = 600  # The test ends all processes earlier.
PLACE = ("RANK", "LOCAL_RANK", "GROUP_RANK", "WORLD_SIZE", "MASTER_ADDR", "MASTER_PORT")


def job() -> Any:
    import rallypoint

    return rallypoint.Job.current()


def compute_for_a_tick() -> None:
    """Takes a quarter of a core, because other scenarios run beside this one."""
    end = time.thread_time() + 0.025
    while time.thread_time() < end:
        sum(range(10_000))
    time.sleep(0.075)


class Worker:
    def __init__(self) -> None:
        # The import takes most of a scenario's CPU time, so workers that need no torch make no such object.
        import slow_checkpoints
        import torch

        self.torch = torch
        self.writer = slow_checkpoints.Writer(FOLDER, SAVE_SECONDS)
        self.quick_writer = slow_checkpoints.Writer(FOLDER, 0)
        self.group = None  # the default one

    def join(self) -> None:
        self.torch.distributed.init_process_group("gloo")
        self.reduce()
        if FAULT in ("times_out", "spins"):  # The default group keeps its timeout, because a start may be slow.
            self.group = self.torch.distributed.new_group(timeout=datetime.timedelta(seconds=WATCHDOG_SECONDS))
            self.reduce()

    def reduce(self) -> None:
        self.torch.distributed.all_reduce(self.torch.ones(1), group=self.group)


class Saver(Worker):
    """Rank 0. The public methods are the moments. Where they do not tell `ready.0`, the first write does."""

    def start(self) -> None:
        EVENTS.tell("ready.0")
        self.join()
        self.quick_writer.save()

    def step(self) -> None:
        EVENTS.tell("ready.0")
        self.reduce()
        self.quick_writer.save()

    def torch_save(self) -> None:
        self.writer.save()
        self.reduce()

    def shards(self) -> None:
        self.writer.save_shards()
        self.reduce()

    def thread(self) -> None:
        self._train_beside(threading.Thread(target=self.writer.save))

    def child(self) -> None:
        self._train_beside(multiprocessing.get_context("fork").Process(target=self.writer.save))

    def _train_beside(self, writer: Any) -> None:
        writer.start()
        self.reduce()  # If this raises, the interpreter waits for the writer before it exits.
        writer.join()

    def async_save(self) -> None:
        future = self.writer.begin_async_save()
        try:
            self.reduce()
        finally:
            future.result()

    def except_block(self) -> None:
        try:
            if FAULT == "suspended":  # This fault causes no error.
                raise RuntimeError("out of memory")
            EVENTS.tell("ready.0")
            self.reduce()
        except RuntimeError:
            self.writer.save()
            if FAULT != "suspended":
                raise
        self.reduce()

    def term_handler(self) -> None:
        def save(*_: object) -> None:
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
            self.writer.save()
            if FAULT != "suspended":
                sys.exit(128 + signal.SIGTERM)

        signal.signal(signal.SIGTERM, save)
        if FAULT == "suspended":  # This fault causes no signal.
            signal.raise_signal(signal.SIGTERM)
        EVENTS.tell("ready.0")
        EVENTS.wait("saved")
        self.reduce()

    def upload(self) -> None:
        with job().checkpointing() if ROUND else contextlib.nullcontext():
            self.writer.upload(UPLOAD_PORT)
        self.reduce()

    def evaluation(self) -> None:
        EVENTS.tell("ready.0")
        ticks_left = EVALUATION_TICKS
        while ticks_left:
            compute_for_a_tick()
            ticks_left -= bool(EVENTS.get("noticed"))
        self.torch_save()

    def pause(self) -> None:
        """The worker neither computes nor writes, as when it waits for its GPU before a save."""
        EVENTS.tell("ready.0")
        EVENTS.wait("noticed")
        time.sleep(PAUSE_SECONDS)
        self.torch_save()

    def final_model(self) -> None:
        self.torch.distributed.destroy_process_group()
        self.writer.save()


class Victim(Worker):
    def run(self) -> None:
        if MOMENT == "final_model":
            self.torch.distributed.destroy_process_group()
        if "no_error" in VARIANTS:
            self._keep_sockets_open()
        EVENTS.tell("ready.1", round=ROUND, agent=os.getppid())
        EVENTS.wait("fault")
        if FAULT in ("raises", "killed", "hangs", "times_out", "spins"):
            self._fail()
        EVENTS.wait("noticed")  # The worker gets further only if the fault ends no process.
        if MOMENT == "start":
            self.join()
        elif MOMENT != "final_model":
            self.reduce()

    def _keep_sockets_open(self) -> None:
        if os.fork() == 0:
            os.setsid()
            EVENTS.tell("keeps_sockets")
            time.sleep(IDLE_SECONDS)
            os._exit(0)
        EVENTS.wait("keeps_sockets")

    def _fail(self) -> None:
        EVENTS.tell("struck")
        if FAULT == "raises":
            raise ValueError("loss is nan")
        if FAULT == "killed":
            signal.raise_signal(signal.SIGKILL)
        if FAULT == "times_out":
            self.reduce()
        while FAULT == "spins":
            compute_for_a_tick()
        if "hang_timeout" in VARIANTS and ROUND:
            job().report(1)  # The timeout counts from the first report, so a slow start cannot trigger it.
        time.sleep(IDLE_SECONDS if "hang_timeout" in VARIANTS else WATCHDOG_SECONDS)
        os.abort()


def run_first_round() -> None:
    worker = Victim() if RANK else Saver()
    if RANK == 0 and "survives_term" in VARIANTS:
        signal.signal(signal.SIGTERM, lambda *_: None)
    if MOMENT != "start":
        worker.join()
    getattr(worker, "run" if RANK else MOMENT)()
    if FAULT in ("suspended", "cut_off"):  # A late restart must still find the workers.
        time.sleep(max(0, EVENTS.get("noticed")["time"] + SAVE_SECONDS - time.time()))
    if worker.torch.distributed.is_initialized():
        worker.torch.distributed.destroy_process_group()
    EVENTS.tell(f"done.{RANK}", place={name: os.environ[name] for name in PLACE})


def main() -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if EVENTS.get("fault"):
        package = importlib.util.find_spec("rallypoint")
        EVENTS.tell(f"restarted.{RANK}", world_size=WORLD_SIZE, package=package and package.origin)
        # At these moments no save is in progress, so the work is that the job goes on and writes its model.
        if RANK == 0 and MOMENT in ("start", "step"):
            Worker().quick_writer.save()
        EVENTS.wait("decided")
    elif WORLD_SIZE == 1:
        EVENTS.tell("alone")
        time.sleep(IDLE_SECONDS)
    else:
        run_first_round()


main()
