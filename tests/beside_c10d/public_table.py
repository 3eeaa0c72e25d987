"""Launch commands of twenty public projects. They were chosen before any was tried, so a row stays even if it fails.

A row has the options of the project's command and the way in which its script finds the other workers. The script is
public_worker.py, and the numbers of nodes and workers are smaller. Where a project's own program only builds a command
of torchrun, the row has that command. `{rank}` is the index of the node, and `{head}` and `{ip}` are those of node 0.
"""

import dataclasses
import re

BACKEND = "rallypoint-embedded"
MASTER = ("MASTER_ADDR", "MASTER_PORT")  # The plug-in chooses them, except in a static launch of several nodes.
HEAD_ALIAS = "job-node-0-0.job"  # a further name of node 0, like the one that Kubeflow gives it
# Accelerate's own example has no --machine_rank, so it needs a file, which is the same on all nodes.
SHARED_CONFIG = "compute_environment: LOCAL_MACHINE\ndistributed_type: MULTI_GPU\nmachine_rank: 0\n"
CONFIG_OF_A_NODE = """
compute_environment: LOCAL_MACHINE
distributed_type: FSDP
num_machines: 2
num_processes: 2
machine_rank: {rank}
main_process_ip: {ip}
main_process_port: 5000
rdzv_backend: static
same_network: true
"""


@dataclasses.dataclass(frozen=True)
class Launch:
    name: str
    source: str  # the repository on GitHub, and its file
    nodes: int
    command: str
    accelerate_config: str = ""
    # If the variable or the word is not enough, the manual says to replace the first text by the second.
    remedy: tuple[str, str] | None = None
    differences: tuple[str, ...] = ()  # These values may differ. MASTER_ADDR must still lead to the same host.

    @property
    def command_with_plug_in(self) -> str:
        """Changes the word if the command names a backend, and otherwise sets the variable."""
        command, count = re.subn(r"(?<=--rdzv_backend )\w+", BACKEND, self.command)
        return command if count else f"PET_RDZV_BACKEND={BACKEND} {command}"


LAUNCHES = [
    Launch(
        "megatron",
        "NVIDIA/Megatron-LM examples/mixtral/train_mixtral_8x7b_distributed.sh",
        3,
        "torchrun --nproc_per_node 1 --nnodes 3 --node_rank {rank} --master_addr {head} --master_port 29500 train.py",
    ),
    Launch(
        "llama-factory",
        "hiyouga/LLaMA-Factory examples/README.md",
        2,
        "torchrun --nnodes 2 --node_rank {rank} --nproc_per_node 2 --master_addr {ip} --master_port 29500 train.py",
    ),
    Launch(
        "ms-swift",
        "modelscope/ms-swift examples/train/multi-node/swift",
        2,
        "python -m torch.distributed.run --nproc_per_node 1 --master_port 29500 --nnodes 2 --node_rank {rank} "
        "--master_addr $([ {rank} = 0 ] && echo 127.0.0.1 || echo {ip}) train.py",
    ),
    Launch(
        "colossalai",
        "hpcaitech/ColossalAI docs/source/en/basics/launch_colossalai.md",
        2,
        "torchrun --nproc_per_node=1 --nnodes=2 --node_rank={rank} --master_addr={head} --master_port=29500 "
        "train.py --tcp",
    ),
    Launch(
        "kubeflow-trainer",
        "kubeflow/trainer examples/yaml/01-multi-node.yaml",
        2,
        f"PET_MASTER_ADDR={HEAD_ALIAS} PET_MASTER_PORT=29500 "
        "PET_NNODES=2 PET_NPROC_PER_NODE=1 PET_NODE_RANK={rank} torchrun train.py",
    ),
    Launch(
        "mmsegmentation",
        "open-mmlab/mmsegmentation tools/dist_train.sh",
        1,
        "python -m torch.distributed.launch --nnodes=1 --node_rank=0 --master_addr=127.0.0.1 --nproc_per_node=2 "
        "--master_port=29500 train.py",
        differences=("MASTER_ADDR",),
    ),
    Launch(
        "fairseq",
        "facebookresearch/fairseq docs/getting_started.rst",
        2,
        "python -m torch.distributed.launch --nproc_per_node=1 --nnodes=2 --node_rank={rank} --master_addr={ip} "
        "--master_port=12345 train.py",
    ),
    Launch(
        "deit",
        "facebookresearch/deit README_deit.md",
        1,
        "python -m torch.distributed.launch --nproc_per_node=2 --use_env train.py",
        differences=MASTER,
    ),
    Launch(
        "timm",
        "huggingface/pytorch-image-models distributed_train.sh",
        1,
        "torchrun --nproc_per_node=2 train.py",
        differences=MASTER,
    ),
    Launch(
        "yolov5",
        "ultralytics/yolov5 train.py",
        1,
        "python -m torch.distributed.run --nproc_per_node 2 --master_port 1 train.py",
        differences=("MASTER_ADDR",),
    ),
    Launch(
        "open-clip",
        "mlfoundations/open_clip README.md",
        1,  # The command for several nodes has no --nnodes.
        "torchrun --nproc_per_node=2 --rdzv_endpoint={head}:29400 -m train",
        differences=MASTER,
    ),
    Launch(
        "olmo",
        "allenai/OLMo scripts/beaker/peteish/peteish7.sh",
        2,
        "torchrun --nnodes 2:2 --nproc-per-node 1 --rdzv_id 12347 --rdzv_backend static --rdzv_endpoint {head}:29400 "
        "--node_rank {rank} --rdzv_conf read_timeout=420 train.py",
        remedy=("--rdzv_endpoint {head}:29400", "--master_addr {head} --master_port 29400"),
    ),
    Launch(
        "pytorch-tutorial",
        "pytorch/examples distributed/ddp-tutorial-series/slurm/sbatch_run.sh",
        2,
        "torchrun --nnodes 2 --nproc_per_node 1 --rdzv_id 4711 --rdzv_backend c10d --rdzv_endpoint {ip}:29500 train.py",
        differences=MASTER,
    ),
    Launch(
        "torchtitan",
        "pytorch/torchtitan run_train.sh",
        1,
        "torchrun --nproc_per_node=2 --rdzv_backend c10d --rdzv_endpoint=localhost:0 --local-ranks-filter 0 "
        "--role rank --tee 3 -m train",
        differences=MASTER,
    ),
    Launch(
        "nanogpt",
        "karpathy/nanoGPT README.md",
        1,
        "torchrun --standalone --nproc_per_node=2 train.py",
        remedy=("--standalone ", ""),
        differences=MASTER,
    ),
    Launch(
        "torchtune",
        "pytorch/torchtune README.md",
        1,
        "tune run --nproc_per_node 2 train --config none",
        remedy=("tune run", "tune run --rdzv_endpoint localhost:0"),
        differences=MASTER,
    ),
    Launch(
        "accelerate",
        "huggingface/accelerate examples/slurm/submit_multinode.sh",
        2,
        "accelerate launch --num_processes 2 --num_machines 2 --rdzv_backend c10d --main_process_ip {head} "
        "--main_process_port 29500 train.py",
        accelerate_config=SHARED_CONFIG,
        differences=MASTER,
    ),
    Launch(
        "axolotl",
        "axolotl-ai-cloud/axolotl docs/multi-node.qmd",
        2,
        "accelerate launch train.py",
        accelerate_config=CONFIG_OF_A_NODE,
        remedy=("launch", f"launch --rdzv_backend {BACKEND} --same_network"),
    ),
    Launch(
        "llava",
        "haotian-liu/LLaVA scripts/v1_5/pretrain.sh",
        1,
        "deepspeed train.py",
        remedy=("deepspeed", "torchrun"),
        differences=(*MASTER, "GROUP_RANK", "--local_rank"),
    ),
    Launch(
        "detectron2",
        "facebookresearch/detectron2 GETTING_STARTED.md",
        1,
        "python train.py --spawn 2",
        remedy=("python train.py --spawn 2", "torchrun --nproc_per_node=2 train.py"),
        differences=(*MASTER, "GROUP_RANK"),
    ),
]
