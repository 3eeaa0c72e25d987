"""Data directories and snapshots of every release: this build opens them and answers as that release did.

make.py wrote them. A data directory whose state is all in its log also holds digests of the state: they are compared while the
log is applied again.
"""

import json
import lzma
import pathlib
from typing import Any

import pytest
from make import HERE, answers_of, archives, without_jumped_numbers

RELEASES = sorted(path for path in HERE.iterdir() if (path / "answers.json.xz").exists())
HASH, HASH_KV = "/maintenance/hash {}", '/maintenance/hashkv {"revision": 0}'


@pytest.mark.parametrize(
    "archive",
    [archive for release in RELEASES for archive in archives(release)],
    ids=lambda path: f"{path.parent.name}-{path.name}",
)
def test_answers_are_those_of_the_release(archive: pathlib.Path) -> None:
    recorded: dict[str, Any] = json.loads(lzma.decompress((archive.parent / "answers.json.xz").read_bytes()))[
        archive.name
    ]
    answers, log = answers_of(None, archive)
    if not archive.name.endswith(".tar.xz"):  # a restored cluster is a new one
        for answer in [*recorded.values(), *answers.values()]:
            if isinstance(answer, dict):
                answer.get("header", {}).pop("cluster_id", None)
        assert int(answers["next attempt"]) > int(recorded["next attempt"])
        recorded, answers = without_jumped_numbers(recorded), without_jumped_numbers(answers)
        # The number of Hash includes the revision, which has jumped.
        answers[HASH]["hash"] = recorded.get(HASH, recorded[HASH_KV])["hash"]
    if HASH not in recorded:  # Before cluster version 6, HashKV gave the number that Hash still gives.
        answers[HASH_KV]["hash"] = answers.pop(HASH)["hash"]
    for question, answer in [*recorded.items(), *answers.items()]:
        if question.startswith("/rendezvous/watch"):
            answer.pop("long_grace", None)  # This newer field describes the members, not the data.
        if question.startswith("/jobs/"):
            for job in [answer.get("job", {}), *answer.get("jobs", [])]:
                job.pop("queued_until_us", None)  # The upgrade gives each queued job this newer field.
    differences = {
        question: (recorded.get(question), answers.get(question))
        for question in recorded.keys() | answers.keys()
        if recorded.get(question) != answers.get(question)
    }
    assert not differences
    assert "digest" not in log, "the state is not what that release made of the log"
