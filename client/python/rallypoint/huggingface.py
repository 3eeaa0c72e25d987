"""Planned moves for Hugging Face's Trainer; see docs/training/frameworks.md.

    trainer = Trainer(model, args, callbacks=[rallypoint.huggingface.PlannedMoves()])
    trainer.train(resume_from_checkpoint=get_last_checkpoint(args.output_dir))

The Trainer writes the checkpoint itself, after the evaluation that is due at that step. Other callbacks may add to it
in on_save(), so the save is confirmed only at the next event.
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

from ._worker.save_point import POINT, VARIABLE, log

# With an import statement, the type checks of every user of this package would need Transformers.
_Callback: Any = importlib.import_module("transformers").TrainerCallback


class PlannedMoves(_Callback):  # type: ignore[misc]
    """Saves before the job moves, and sets aside what a crash left of a save. It does nothing outside Rallypoint's plug-in."""

    def __init__(self) -> None:
        self._is_active = VARIABLE in os.environ
        self._saved_step = 0
        self._must_confirm = False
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
        self._confirm()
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

    def on_epoch_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._confirm()
        if self._was_finished:
            control.should_save = False
        elif state.global_step != self._saved_step:  # The Trainer would write over its only checkpoint.
            self._offer_save(args, state, control)

    def _offer_save(self, args: Any, state: Any, control: Any) -> None:
        # With this strategy, the result of an evaluation overrides control.should_save.
        is_overridden = control.should_evaluate and args.save_strategy == "best"
        if self._is_active and not is_overridden and POINT.should_save():
            control.should_save = True

    def on_save(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._saved_step, self._must_confirm = state.global_step, True

    def on_epoch_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._confirm()

    def on_train_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._confirm()

    def _confirm(self) -> None:
        if self._must_confirm:
            self._must_confirm = False
            POINT.saved_when_written()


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
