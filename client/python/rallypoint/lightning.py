"""Planned moves for Lightning; see docs/training/frameworks.md.

    trainer = Trainer(callbacks=[ModelCheckpoint("checkpoints", save_last=True), rallypoint.lightning.PlannedMoves()])
    trainer.fit(model, ckpt_path="last")

A step offers a save only when the validation and the end of the epoch that follow it are over, because Lightning skips
both when it resumes.
"""

from __future__ import annotations

import importlib
import importlib.util
import math
import os
import re
import signal
import sys
import time
from typing import Any

from ._save_work import SaveWork
from ._worker.deferral import DEFERRAL, Mode
from ._worker.save_point import POINT, VARIABLE, log

_METRICS_KEY = "rallypoint_callback_metrics"
_PACKAGES = ("lightning", "lightning_fabric", "pytorch_lightning")
_TEMPORARY = "planned.incomplete"
_VALIDATION_SECONDS = 5.0  # Slurm and Kubernetes kill 30 s after their signal by default.


def _choose_package() -> str:
    """Lightning has two names, and both may be installed. A callback of one works in the Trainer of the other."""
    for name in ("lightning.pytorch", "pytorch_lightning"):
        if name in sys.modules:
            return name
    return "pytorch_lightning" if importlib.util.find_spec("lightning") is None else "lightning.pytorch"


_Callback: Any = importlib.import_module(_choose_package()).Callback


class PlannedMoves(_Callback):  # type: ignore[misc]
    """Saves before the job moves, where fit(ckpt_path="last") finds it. It does nothing outside Rallypoint's plug-in."""

    def __init__(self) -> None:
        self._hooks: Any = None

    def setup(self, trainer: Any, pl_module: Any, stage: str) -> None:
        if VARIABLE not in os.environ:
            return
        sigterm = trainer._signal_connector._sigterm_notifier_fn = _Sigterm(trainer, can_save=stage == "fit")
        if stage == "fit":
            self.teardown(trainer, pl_module, stage)  # An earlier fit() may have raised.
            self._hooks = _Saver(trainer, sigterm).make_callback()
            trainer.callbacks = [*trainer.callbacks, self._hooks]

    def on_exception(self, trainer: Any, pl_module: Any, exception: BaseException) -> None:
        # Lightning exits with 0 after SIGTERM, which would finish the job.
        is_stopped = isinstance(exception, SystemExit) and type(exception).__name__ == "SIGTERMException"
        if is_stopped and VARIABLE in os.environ:
            exception.code = 128 + signal.SIGTERM  # type: ignore[attr-defined]

    def teardown(self, trainer: Any, pl_module: Any, stage: str) -> None:
        if self._hooks is not None:
            trainer.callbacks = [callback for callback in trainer.callbacks if callback is not self._hooks]
            self._hooks = None


class _Sigterm:
    """Replaces Lightning's handler, whose broadcast deadlocks unless all ranks get the signal at one point.

    Lightning learns of the signal only if no planned save follows. It then ends after the batch, with on_exception().
    """

    def __init__(self, trainer: Any, can_save: bool) -> None:
        self._trainer, self._can_save = trainer, can_save
        self._noticed_at = math.inf

    def __call__(self, *_: Any) -> None:
        self._noticed_at = min(self._noticed_at, time.monotonic())
        if self._can_save:
            DEFERRAL.when_signal_takes_effect(self._tell_lightning)
        else:
            self._tell_lightning()

    def _tell_lightning(self) -> None:
        self._trainer._signal_connector.received_sigterm = True

    def limit_validation(self) -> None:
        """The scheduler's kill may come before the end of a validation. A script that can save within it does so."""
        # On several nodes, the signal of one agent says nothing about rank 0, which writes that checkpoint.
        if DEFERRAL.mode == Mode.DEFERRING and self._trainer.num_nodes == 1:
            self._noticed_at = min(self._noticed_at, time.monotonic())
        is_late = time.monotonic() >= self._noticed_at + _VALIDATION_SECONDS
        if is_late and any(map(_saves_on_exception, self._trainer.callbacks)):
            self._tell_lightning()


def _saves_on_exception(callback: Any) -> bool:
    """Any such hook of the script may save."""
    module = getattr(callback.on_exception, "__module__", "")
    is_own = module.partition(".")[0] not in (*_PACKAGES, "rallypoint")
    return is_own or module.endswith(".on_exception_checkpoint") or getattr(callback, "save_on_exception", False)


class _Saver:
    """The saves of one fit()."""

    def __init__(self, trainer: Any, sigterm: _Sigterm) -> None:
        self._trainer, self._sigterm = trainer, sigterm
        self._lightning = importlib.import_module(type(trainer.fit_loop).__module__.partition(".loops.")[0])
        self._model_checkpoint = self._find_model_checkpoint()
        self._step_before_batch = 0
        self._has_stepped = False  # The last batch made an optimizer step, which has not offered its save yet.
        self._is_saving = False
        self._work = SaveWork()
        self._resumed_metrics: dict[str, Any] = {}

    def _find_model_checkpoint(self) -> Any:
        kind = self._lightning.callbacks.ModelCheckpoint
        found = [callback for callback in self._trainer.callbacks if isinstance(callback, kind)]
        example = 'ModelCheckpoint(dirpath="checkpoints", save_last=True)'
        if not found:
            raise ValueError(f"PlannedMoves saves into the folder of a ModelCheckpoint; give the Trainer {example}")
        chosen = next((callback for callback in found if callback.dirpath), found[0])
        if not chosen.dirpath and self._trainer.loggers and self._trainer.is_global_zero:
            text = "the checkpoints go into the logger's folder, and a restart finds them only if its version is fixed"
            log.warning("PlannedMoves: %s; give the Trainer %s", text, example)
        return chosen

    def make_callback(self) -> Any:
        """Only a Checkpoint at the end of the list runs after early stopping and the script's own checkpoints.

        PlannedMoves is none itself, because it would displace the Trainer's default ModelCheckpoint.
        """
        callback = self._lightning.callbacks.Checkpoint()
        vars(callback).update({name: getattr(self, name) for name in dir(self) if name.startswith(("on_", "state_"))})
        return callback

    def state_dict(self) -> dict[str, Any]:
        """Each save calls this before the hooks of any callback."""
        if not self._trainer.state.stopped:  # After fit(), no hook would end it.
            self._work.begin()
        return {}

    def on_save_checkpoint(self, trainer: Any, pl_module: Any, checkpoint: dict[str, Any]) -> None:
        """Lightning does not save the metrics, and EarlyStopping raises if it misses its own after a restart."""
        if self._is_saving:
            checkpoint[_METRICS_KEY] = dict(trainer.callback_metrics)

    def on_load_checkpoint(self, trainer: Any, pl_module: Any, checkpoint: dict[str, Any]) -> None:
        device = trainer.strategy.root_device
        move = self._lightning.utilities.move_data_to_device
        self._resumed_metrics = move(checkpoint.get(_METRICS_KEY, {}), device)

    def on_train_start(self, trainer: Any, pl_module: Any) -> None:
        POINT.connect()
        trainer.callback_metrics.update(self._resumed_metrics)
        loop = trainer.fit_loop
        if loop.restarted_on_epoch_end and self._is_epoch_over():
            # With max_steps, Lightning would enter the finished epoch again: for one more batch, and its last hooks.
            loop.epoch_progress.increment_completed()
            for part in (loop, loop.epoch_loop, loop.epoch_loop.val_loop):
                part.on_iteration_done()

    def on_train_batch_start(self, *_: Any) -> None:
        self._step_before_batch = self._trainer.global_step

    def on_train_batch_end(self, *_: Any) -> None:
        self._work.end()
        loop = self._trainer.fit_loop
        self._has_stepped = self._trainer.global_step != self._step_before_batch
        if not self._is_epoch_over() and not loop.epoch_loop._should_check_val_fx(loop._data_fetcher):
            self._offer_save()

    def on_validation_batch_end(self, *_: Any, **__: Any) -> None:
        self._sigterm.limit_validation()

    def on_validation_end(self, *_: Any) -> None:
        self._work.end()
        if not self._is_epoch_over():
            self._offer_save()

    def on_train_epoch_end(self, *_: Any) -> None:
        self._work.end()
        self._offer_save()

    def on_train_end(self, *_: Any) -> None:
        self._work.end()

    on_exception = on_train_end

    def _is_epoch_over(self) -> bool:
        return bool(self._trainer.fit_loop.epoch_loop._is_training_done)

    def _offer_save(self) -> None:
        has_stepped, self._has_stepped = self._has_stepped, False
        if has_stepped and POINT.should_save():
            self._is_saving = True
            self._work.begin()
            if failure := self._save():
                POINT.save_failed(failure)
            else:
                POINT.saved()
            self._work.end()
            self._is_saving = False

    def _save(self) -> str:
        """Returns why the save has failed, or nothing.

        It writes under another name first. Lightning's own write is not atomic across file systems, or for shards.
        """
        trainer, settings = self._trainer, self._model_checkpoint
        files, folder = importlib.import_module("fsspec.core").url_to_fs(str(settings.dirpath))
        if trainer.is_global_zero and files.exists(f"{folder}/{_TEMPORARY}"):
            files.rm(f"{folder}/{_TEMPORARY}", recursive=True)
        trainer.strategy.barrier()
        trainer.save_checkpoint(os.path.join(settings.dirpath, _TEMPORARY), weights_only=False)
        is_written = self._finish_writes()
        for logger in trainer.loggers:  # A move kills the worker.
            logger.save()
        # An upload must not delay a checkpoint that is known to be complete, because the scheduler's kill may come.
        failure = "" if is_written else self._work.wait()
        if not trainer.strategy.reduce_boolean_decision(not failure):
            return failure or "the save of another rank has failed"
        if trainer.is_global_zero:
            self._publish(files, folder)
        return self._work.wait() if is_written else ""

    def _publish(self, files: Any, folder: str) -> None:
        settings = self._model_checkpoint
        prefix, suffix = settings.CHECKPOINT_NAME_LAST + "-planned-", settings.FILE_EXTENSION
        name = f"{prefix}{self._trainer.global_step}{suffix}"
        if files.isdir(f"{folder}/{name}"):  # It is from an earlier training.
            files.rm(f"{folder}/{name}", recursive=True)
        files.mv(f"{folder}/{_TEMPORARY}", f"{folder}/{name}", recursive=True)
        for path in files.ls(folder, detail=False):
            other = os.path.basename(path)
            if other != name and re.fullmatch(re.escape(prefix) + r"\d+" + re.escape(suffix), other):
                files.rm(path, recursive=True)

    def _finish_writes(self) -> bool:
        """Returns False if the script has a CheckpointIO of its own, which may still write the file or upload it."""
        writer, is_known = self._trainer.strategy.checkpoint_io, True
        while writer is not None:
            if isinstance(writer, self._lightning.plugins.AsyncCheckpointIO):
                writer.teardown()  # It raises if a write has failed. The next save starts a new thread.
            is_known = is_known and type(writer).__module__.partition(".")[0] in _PACKAGES
            writer = getattr(writer, "checkpoint_io", None)
        return is_known
