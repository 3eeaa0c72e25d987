"""A training with Hugging Face's Trainer of 4 steps per epoch, with shuffling and dropout. See moves.py."""

import os
from pathlib import Path
from typing import Any

import rallypoint
import torch
from moves import BATCHES, STEPS, make_sample, note_step, note_weights, pass_gate, start_upload
from transformers import Trainer, TrainerCallback, TrainingArguments
from transformers.trainer_utils import get_last_checkpoint


class Model(torch.nn.Module):
    def __init__(self) -> None:
        super().__init__()
        torch.manual_seed(0)
        self.layers = torch.nn.Sequential(torch.nn.Dropout(0.2), torch.nn.Linear(4, 1))

    def forward(self, sample: torch.Tensor, labels: torch.Tensor) -> dict[str, torch.Tensor]:
        return {"loss": (self.layers(sample) - labels).square().sum()}


class Notes(TrainerCallback):
    def on_pre_optimizer_step(self, args: Any, state: Any, control: Any, optimizer: Any, **_: Any) -> None:
        if optimizer.param_groups[0]["lr"]:
            note_step(state.global_step + 1)

    def on_save(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        if args.should_save:
            Path(args.output_dir, f"checkpoint-{state.global_step}", "added").touch()
            start_upload(state.global_step)

    def on_prediction_step(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        pass_gate(f"evaluation-{state.global_step}")


def train(folder: str, **options: Any) -> None:
    defaults = {"max_steps": STEPS, "save_steps": 5, "eval_strategy": "epoch"}
    args = TrainingArguments(
        folder,
        use_cpu=True,
        per_device_train_batch_size=1,
        gradient_accumulation_steps=2,
        learning_rate=0.1,
        lr_scheduler_type="constant",
        save_total_limit=1,
        disable_tqdm=True,
        report_to=[],
        **{**defaults, **options},
    )
    count = BATCHES * int(os.environ.get("WORLD_SIZE", "1"))
    data = [{"sample": make_sample(number), "labels": torch.ones(1)} for number in range(count)]
    callbacks = [rallypoint.huggingface.PlannedMoves(), Notes()]
    trainer = Trainer(Model(), args, train_dataset=data, eval_dataset=data[:2], callbacks=callbacks)
    trainer.train(resume_from_checkpoint=get_last_checkpoint(args.output_dir))
    note_weights(trainer.model, trainer.state.global_step)


if __name__ == "__main__":
    train("checkpoints", ddp_backend="gloo")
