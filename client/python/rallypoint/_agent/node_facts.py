"""The versions and the number of devices that an agent reports, so that the cluster can name a node that differs.

Nothing here may initialize CUDA: the agent would take memory on a GPU, and workers that it forks could not use CUDA.
Even torch.cuda.device_count() does that in some versions.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import pathlib
import platform
import re
import shutil
from typing import Any

from .. import _torch_versions
from .command import Command

_NVIDIA_SECONDS = 20.0  # Without persistence mode, nvidia-smi needs about a second for each GPU.


def node_facts() -> dict[str, Any]:
    """Returns a NodeFacts message."""
    import torch

    driver, devices = _amd_devices() if getattr(torch.version, "hip", None) else _nvidia_devices()
    return {
        "python": platform.python_version(),
        "torch": _torch_versions.version(),
        "nccl": _nccl_version(),
        "driver": driver,
        "devices": devices,
    }


def _nccl_version() -> str:
    try:
        from torch.cuda import nccl

        return ".".join(map(str, nccl.version()))
    except (ImportError, AttributeError, RuntimeError, TypeError):  # The build has no NCCL.
        return ""


def _text_of(path: str | pathlib.Path) -> str:
    try:
        return pathlib.Path(path).read_text().strip()
    except OSError:
        return ""


def _visible(count: int, *variables: str) -> int:
    """Each variable lists the devices that workers may use. The list ends at a negative or empty entry."""
    for variable in variables:
        if variable in os.environ:
            entries = (entry.strip() for entry in os.environ[variable].split(","))
            listed = list(itertools.takewhile(lambda entry: entry and not entry.startswith("-"), entries))
            are_partitions = bool(count and listed) and listed[0].startswith("MIG-")
            count = len(listed) if are_partitions else min(count, len(listed))
    return count


def _nvidia_devices() -> tuple[str, int]:
    driver = _text_of("/sys/module/nvidia/version")
    if not shutil.which("nvidia-smi"):
        return driver, _visible(len(list(pathlib.Path("/dev").glob("nvidia[0-9]*"))), "CUDA_VISIBLE_DEVICES")
    # A GPU that has failed keeps its file in /dev, but gets no line with a version here.
    versions: list[str] = []
    with contextlib.suppress(OSError):
        command = Command("nvidia-smi --query-gpu=driver_version --format=csv,noheader", _NVIDIA_SECONDS)
        while (outcome := command.wait(_NVIDIA_SECONDS)) is None:
            pass
        versions = re.findall(r"^\d+(?:\.\d+)+$", outcome.output, re.MULTILINE)
    return versions[0] if versions else driver, _visible(len(versions), "CUDA_VISIBLE_DEVICES")


def _amd_devices() -> tuple[str, int]:
    ids = map(_text_of, pathlib.Path("/sys/class/kfd/kfd/topology/nodes").glob("*/gpu_id"))
    count = sum(gpu_id not in ("", "0") for gpu_id in ids)  # CPUs have the id 0.
    variables = "ROCR_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "CUDA_VISIBLE_DEVICES"
    return _text_of("/sys/module/amdgpu/version"), _visible(count, *variables)
