"""metrics.md, from the /metrics of a cluster that is brought into a state in which it exports every series."""

import dataclasses
import itertools
import re
import tempfile
from pathlib import Path

from cluster import WaitTimeout, wait_for

from . import markdown, members
from .examples import EXAMPLES, JOB
from .sources import REPOSITORY, SourceError

INTRODUCTION = """\
Each member serves these metrics at `/metrics`. [Monitoring](../operations/monitoring.md) says how to scrape them.
A histogram has the series `NAME_bucket`, `NAME_sum` and `NAME_count`. A metric is missing while it has no value.
For example, those of backups need `--backup-dir`, and those of certificates need TLS.

- The bucket bounds of all histograms double from 0.1 ms to 6.6 s.
- The values about the disk and the certificates are up to 3 s old.
- The label `use` of a certificate is `client port`, `client CA`, `peer port`, `peer client` or `peer CA`, or names an
  intermediate CA. The value follows a renewed file.
- In the labels `run` and `prefix`, a control character other than a line feed becomes text such as `\\x1b`. A backslash
  before an `x` becomes `\\x5c`, so different names keep different series.
- `etcd_server_request_duration_seconds` covers the v3 requests about keys, users and alarms, and the grants and
  revocations of leases. In `etcd_server_apply_duration_seconds`, all changes of users and roles have the `op` `Auth`.
- `/debug/vars` has `raft.status` and `file_descriptor_limit`, and needs a login if the cluster has users."""
GROUP_INTRODUCTIONS = {
    "Jobs": """\
All members export the same values about jobs, so combine them with `max`, never with `sum`:
`max by (run) (rallypoint_job_nodes)`. The label `run` is the id of the job.

- The values are up to a second old. A member that is catching up or has no leader exports none.
- The label `state` of `rallypoint_job_state` is `forming`, `running`, `degraded`, `checkpointing` or `restarting`.
- `rallypoint_job_needs_attention` exists only for the jobs that the console lists under Attention. Its label `status`
  is `failing`, `failed`, `stalled`, `stopped`, `slow`, `waiting` or `restarting`.
- At most 500 jobs have series. A job that needs attention or has restarted displaces the youngest healthy one, or else
  one with less serious trouble. A member examines 2,000 jobs a second for that. Besides these, the last 500 jobs that
  have failed within an hour keep `rallypoint_job_needs_attention`.
- Steps are the optimizer steps that the agents count, unless the workers call `job.report(step=...)`. Only reported
  steps have a lag.
- Without any steps, the goodput is an upper bound, and is exported only below 0.8.
- When a stalled job goes on by itself, its lost time moves from the part `detection` to `paused`.""",
}
# A metric is in the first group whose pattern matches the start of its name.
GROUPS = {
    "Jobs": "rallypoint_job",
    "Quotas and limits": "rallypoint_(quota|capacity)_",
    "Data, disk and backups": "rallypoint_(db|disk|backup|state|alarm|leases)",
    "Connections and TLS": "rallypoint_(http|tls|certificate)_",
    "Cluster and member": "rallypoint_",
    "With etcd's names: server": "etcd_(server|cluster)_",
    "With etcd's names: storage": "etcd_(disk|mvcc)_",
    "With etcd's names: network": "etcd_network_",
    "With etcd's names: debugging": "etcd_",
    "gRPC": "grpc_",
    "Process": "(process|os)_",
}
# These export all values of their labels at once, so the page can list the values.
FIXED_LABELS = re.compile(r"rallypoint_(jobs|job_lost_seconds|capacity_\w+|alarm|memory_bytes)")


@dataclasses.dataclass
class Metric:
    type: str
    help: str
    labels: dict[str, set[str]]


def names_in_sources() -> set[str]:
    texts = [path.read_text("utf-8") for path in (REPOSITORY / "server").rglob("*.cc")]
    writers = "".join(text for text in texts if "MetricsPage" in text)
    return set(re.findall(r'"((?:rallypoint|etcd|grpc|process|os)_\w+)"', writers))


def parse(text: str) -> dict[str, Metric]:
    """Returns the metrics that have a series, because only a series shows the labels."""
    metrics = {}
    pattern = r"^# HELP (\w+) (.*)\n# TYPE \1 (\w+)\n((?:[^#].*\n)+)"
    for name, help_text, type_name, series in re.findall(pattern, text, re.MULTILINE):
        metrics[name] = Metric(type_name, help_text, {})
        for label, value in re.findall(r'(\w+)="([^"]*)"', series):
            if label != "le":
                metrics[name].labels.setdefault(label, set()).add(value)
    return metrics


def make_all_series(url: str) -> None:
    """If a new metric appears only in some state, add the calls that lead to that state."""
    members.call(url, "/v3/kv/put", {"key": "YQ=="})
    members.call(url, "/v3/kv/range", {"key": "YQ=="})
    members.call(url, "/rallypoint/v1/quotas/set", EXAMPLES["Quotas.Set"])
    members.call(url, "/rallypoint/v1/rendezvous/join", EXAMPLES["Rendezvous.Join"])
    members.call(url, "/rallypoint/v1/rendezvous/join", {**EXAMPLES["Rendezvous.Join"], "run": "failed"})
    members.call(url, "/rallypoint/v1/rendezvous/close", {"run": "failed"})


def scrape_all(binary: str) -> dict[str, Metric]:
    expected = names_in_sources()
    metrics: dict[str, Metric] = {}
    steps = itertools.count(1)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "size").write_text("2")
        options = [f"--backup-dir={folder}/backups", f"--wanted-size-file={folder}/size", "--allow-join"]
        with members.started(binary, 2, *options, "--auto-tls", "--metrics=extensive") as cluster:
            url = cluster.nodes[0].client_url
            make_all_series(url)

            def has_all() -> bool:
                report = {"job": JOB, "attempt": 1, "worker": {"node": "gpu-1", "step": next(steps)}}
                members.call(url, "/rallypoint/v1/jobs/report", report)
                # A member may clear this alarm by itself, because nothing is full.
                members.call(url, "/v3/maintenance/alarm", {"action": "ACTIVATE", "alarm": "NOSPACE"})
                for member in cluster.nodes:
                    metrics.update(parse(member.get("/metrics", timeout=members.WAIT_SECONDS).body.decode()))
                return expected <= metrics.keys()

            try:
                wait_for("all metrics", has_all, members.WAIT_SECONDS)
            except WaitTimeout:
                missing = sorted(expected - metrics.keys())
                raise WaitTimeout(
                    f"no member exports {missing}; build the binary, or extend make_all_series()"
                ) from None
    if unknown := sorted(metrics.keys() - expected):
        raise SourceError(f"names_in_sources() does not find {unknown}, which the binary exports")
    return metrics


def labels_text(name: str, metric: Metric) -> str:
    texts = []
    for label, values in sorted(metric.labels.items()):
        is_fixed = FIXED_LABELS.fullmatch(name) and label != "run"
        texts.append(f"`{label}` ({', '.join(sorted(values))})" if is_fixed else f"`{label}`")
    return ", ".join(texts)


def make_page(binary: str) -> str:
    rows: dict[str, list[list[str]]] = {heading: [] for heading in GROUPS}
    for name, metric in sorted(scrape_all(binary).items()):
        heading = next(heading for heading, pattern in GROUPS.items() if re.match(pattern, name))
        row = [f"{markdown.target(name)}`{name}`", metric.type, labels_text(name, metric), markdown.prose(metric.help)]
        rows[heading].append(row)
    blocks = [INTRODUCTION, "The metrics are in these groups:", markdown.contents(GROUPS)]
    for heading, group in rows.items():
        table = markdown.table(["metric", "type", "labels", "meaning"], group)
        blocks += [f"## {heading}", GROUP_INTRODUCTIONS.get(heading, ""), table]
    return markdown.page("Metrics", "the /metrics of running members", blocks)
