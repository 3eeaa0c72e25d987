"""A Lightning training of 4 steps per epoch, the last of which accumulates fewer batches. See moves.py."""

import importlib
import os
from collections.abc import Iterator
from typing import Any

import rallypoint
import torch
from moves import BATCHES, STEPS, make_sample, note_weights, pass_gate, start_upload

lightning = importlib.import_module(os.environ.get("PACKAGE", "lightning.pytorch"))


class Batches:
    """A loader whose position Lightning restores."""

    def __init__(self) -> None:
        self.position = 0

    def __len__(self) -> int:
        return BATCHES

    def __iter__(self) -> Iterator[torch.Tensor]:
        self.position %= BATCHES
        while self.position < BATCHES:
            self.position += 1
            yield make_sample(self.position + BATCHES * int(os.environ.get("RANK", "0")))

    def state_dict(self) -> dict[str, int]:
        return {"position": self.position}

    def load_state_dict(self, state: dict[str, int]) -> None:
        self.position = state["position"]


class Module(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        torch.manual_seed(0)
        self.layer = torch.nn.Linear(4, 1)

    def configure_optimizers(self) -> Any:
        optimizer = torch.optim.AdamW(self.parameters(), lr=0.1)
        scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)
        return [optimizer], [{"scheduler": scheduler, "interval": "step"}]

    def train_dataloader(self) -> Batches:
        pass_gate("start", lambda: self.trainer.received_sigterm)
        return Batches()

    def val_dataloader(self) -> range:
        return range(1)

    def training_step(self, batch: torch.Tensor) -> torch.Tensor:
        return (self.layer(batch) - 1).square().sum()

    def on_before_optimizer_step(self, optimizer: Any) -> None:
        pass_gate(f"step-{self.global_step + 1}", lambda: self.trainer.received_sigterm)

    def validation_step(self, batch: int) -> None:
        pass_gate(f"evaluation-{self.global_step}")
        self.log("score", -1.0 * self.global_step, batch_size=1)

    def on_save_checkpoint(self, checkpoint: dict[str, Any]) -> None:
        start_upload(self.global_step)

    def on_train_epoch_end(self) -> None:
        pass_gate(f"end-of-epoch-{self.current_epoch}")


def train(folder: str, every_n_train_steps: int = 5, **options: Any) -> None:
    periodic = lightning.callbacks.ModelCheckpoint(folder, save_last=True, every_n_train_steps=every_n_train_steps)
    stopping = lightning.callbacks.EarlyStopping("score", strict="limit_val_batches" not in options)
    trainer = lightning.Trainer(
        callbacks=[rallypoint.lightning.PlannedMoves(), periodic, stopping],
        accelerator="cpu",
        accumulate_grad_batches=2,
        logger=False,
        enable_progress_bar=False,
        enable_model_summary=False,
        num_sanity_val_steps=0,
        **{"max_steps": STEPS, **options},
    )
    module = Module()
    trainer.fit(module, ckpt_path="last")
    note_weights(module, trainer.global_step)


if __name__ == "__main__":
    nodes = int(os.environ["GROUP_WORLD_SIZE"])
    train("checkpoints", strategy="ddp", num_nodes=nodes, plugins=[lightning.plugins.AsyncCheckpointIO()])
