"""A backup in etcd's format keeps everything that a member can store."""

import lzma
import pathlib
from collections.abc import Callable
from typing import Any

import content
import real_etcd
from cluster import Cluster
from command_line import Cli
from make import answers_of, without_jumped_numbers


def of_data_alone(answers: dict[str, Any]) -> dict[str, Any]:
    """A restored cluster has another id, other members and no alarms. Hash includes its revision, which has jumped."""
    del answers["/maintenance/hash {}"]
    for answer in answers.values():
        if isinstance(answer, dict):
            answer.pop("header", None)
    return {
        question: answer
        for question, answer in without_jumped_numbers(answers).items()
        if "member" not in question and "alarm" not in question
    }


def test_a_restored_member_answers_like_its_origin(
    make_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    node = make_cluster(1).nodes[0]
    real_etcd.wait_for_etcds_format(node)
    content.write(node, real_etcd.cluster_version(node))
    Cli(node.cluster.binary, node.client_url).ok("snapshot", "save", str(tmp_path / "saved"))
    real_etcd.etcdutl().ok("snapshot", "status", str(tmp_path / "saved"))
    (tmp_path / "snapshot.xz").write_bytes(lzma.compress((tmp_path / "saved").read_bytes()))
    assert of_data_alone(answers_of(None, tmp_path / "snapshot.xz")[0]) == of_data_alone(content.ask(node))
