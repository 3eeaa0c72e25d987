"""A Lightning training that saves on exceptions, and sends SIGTERM to itself and its agent. The argument says when.

step        in a step
alone       in a step, but not to the agent
late        in a step of so many batches that the planned save is called off
validation  in a validation that never ends
"""

import os
import signal
import sys
import time
from typing import Any

import lightning.pytorch as lightning
import rallypoint
import torch

MOMENT = sys.argv[1]


def send_signals() -> None:
    os.kill(os.getpid(), signal.SIGTERM)
    if MOMENT != "alone":
        os.kill(os.getppid(), signal.SIGTERM)


class Module(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.weight = torch.nn.Parameter(torch.ones(1))

    def configure_optimizers(self) -> Any:
        return torch.optim.SGD(self.parameters(), lr=0.1)

    def training_step(self, batch: int) -> torch.Tensor:
        time.sleep(0.05)
        if batch == 2 and MOMENT != "validation":
            send_signals()
            if MOMENT == "late":
                self.trainer.accumulate_grad_batches = 10**6
        return self.weight.square().sum()

    def validation_step(self, batch: int) -> None:
        time.sleep(0.05)
        if batch == 2:
            send_signals()


periodic = lightning.callbacks.ModelCheckpoint("checkpoints", save_last=True, save_on_exception=True)
trainer = lightning.Trainer(
    callbacks=[periodic, rallypoint.lightning.PlannedMoves()],
    accelerator="cpu",
    strategy="ddp",
    max_epochs=1,
    logger=False,
    enable_progress_bar=False,
    num_sanity_val_steps=0,
)
trainer.fit(Module(), range(2 if MOMENT == "validation" else 10**6), range(10**6))
