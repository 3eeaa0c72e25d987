"""Planned moves for Hugging Face's Trainer; see docs/training/frameworks.md.

    trainer = Trainer(model, args, callbacks=[rallypoint.huggingface.PlannedMoves()])
    trainer.train(resume_from_checkpoint=get_last_checkpoint(args.output_dir))

The Trainer writes the checkpoint itself, after the evaluation that is due at that step. Other callbacks may add to it
or upload it in on_save(), so the save is confirmed only at the next event, when their work has ended.
"""

from __future__ import annotations

import contextlib
import importlib
import json
import os
import re
import shutil
import zipfile
from pathlib import Path
from typing import Any

from ._save_work import SaveWork
from ._worker.save_point import POINT, VARIABLE, log

# With an import statement, the type checks of every user of this package would need Transformers.
_Callback: Any = importlib.import_module("transformers").TrainerCallback


class PlannedMoves(_Callback):  # type: ignore[misc]
    """Saves before the job moves, and sets aside what a crash left of a save. It does nothing outside Rallypoint's plug-in."""

    def __init__(self) -> None:
        self._is_active = VARIABLE in os.environ
        self._saved_step = 0
        self._work = SaveWork()
        self._is_saving = False  # for a planned save
        self._always_pushed = False  # the script's own setting during that save
        self._was_finished = False  # The training was resumed from its last step.

    def on_init_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        if not self._is_active:
            return
        dist = importlib.import_module("torch.distributed")
        if args.should_save:
            _set_aside_incomplete(Path(args.output_dir))
        if dist.is_initialized():  # All ranks must choose the same checkpoint.
            dist.barrier()

    def on_train_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        if self._is_active:
            self._saved_step, self._was_finished = state.global_step, state.global_step >= state.max_steps
            POINT.connect()

    def on_step_begin(self, args: Any, state: Any, control: Any, optimizer: Any = None, **_: Any) -> None:
        self._end_save(args, state)
        # If max_steps lies within an epoch, the Trainer makes one more step. No callback can skip it.
        if self._was_finished:
            for group in optimizer.param_groups:
                group["lr"] = 0.0

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        if self._was_finished:
            state.global_step = self._saved_step
            control.should_save = control.should_evaluate = control.should_log = False
        elif state.epoch % 1 and not control.should_training_stop:  # Otherwise on_epoch_end() follows.
            self._offer_save(args, state, control)
        self._follow_save(control)

    def on_epoch_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._end_save(args, state)
        if self._was_finished:
            control.should_save = False
        elif state.global_step != self._saved_step:  # The Trainer would write over its only checkpoint.
            self._offer_save(args, state, control)
        self._follow_save(control)

    def _offer_save(self, args: Any, state: Any, control: Any) -> None:
        # With this strategy, the result of an evaluation overrides control.should_save.
        is_overridden = control.should_evaluate and args.save_strategy == "best"
        if self._is_active and not is_overridden and POINT.should_save():
            control.should_save = self._is_saving = True
            # The Trainer would skip the upload of this checkpoint while an earlier one lasts.
            self._always_pushed, args.hub_always_push = args.hub_always_push, True

    def _follow_save(self, control: Any) -> None:
        if self._is_active and control.should_save:
            self._work.begin()

    def on_evaluate(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._work.forget_results()  # A failed task of the evaluation says nothing about the checkpoint.

    def on_save(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._saved_step = state.global_step

    def on_epoch_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._end_save(args, state)

    def on_train_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._end_save(args, state)

    def _end_save(self, args: Any, state: Any) -> None:
        if self._is_saving:
            self._is_saving, args.hub_always_push = False, self._always_pushed
            is_written = self._saved_step == state.global_step
            if failure := self._work.wait() if is_written else "another callback has prevented the checkpoint":
                POINT.save_failed(failure)
            else:
                POINT.saved()
        self._work.end()


def _set_aside_incomplete(output: Path) -> None:
    """The Trainer writes in place, and resumes from the highest number. With save_on_each_node, several ranks do this."""
    matches = (re.fullmatch(r"checkpoint-(\d+)", path.name) for path in output.glob("checkpoint-*") if path.is_dir())
    for _, name in sorted(((int(match[1]), match[0]) for match in matches if match), reverse=True):
        folder, aside = output / name, output / f"incomplete-{name}"
        if _has_state(folder):
            # Rank 0 does not wait for these files, and may have deleted the previous checkpoint. They are optional.
            for path in folder.glob("rng_state*.pth"):
                if not zipfile.is_zipfile(path):
                    log.warning("%s is incomplete, so that rank resumes with other random numbers", path)
                    path.unlink(missing_ok=True)
            return
        log.warning("%s is incomplete, so it becomes %s", folder, aside)
        shutil.rmtree(aside, ignore_errors=True)
        with contextlib.suppress(FileNotFoundError):
            folder.rename(aside)


def _has_state(checkpoint: Path) -> bool:
    """Rank 0 writes this file last."""
    try:
        json.loads((checkpoint / "trainer_state.json").read_bytes())
    except (FileNotFoundError, ValueError):
        return False
    return True
