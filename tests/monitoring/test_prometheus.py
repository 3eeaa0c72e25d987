"""The alert rules and the dashboard, checked by a real Prometheus."""

import contextlib
import json
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from auth_clients import Http, gateway_paths
from certificates import Certificates
from cluster import REPOSITORY, Cluster, free_ports, request, wait_for, wait_for_newest_version
from reporting_jobs import ALL_JOBS, HOSTILE_ID, HOSTILE_LABEL, ReportingJob, join_request

FILES = REPOSITORY / "deploy/helm/rallypoint/files"
ALERTS = re.findall(r"- alert: (\w+)", (FILES / "alerts.yaml").read_text())
DASHBOARD = json.loads((FILES / "dashboard.json").read_text())
MANUAL = (REPOSITORY / "docs/operations/monitoring.md").read_text()
FSYNC = "etcd_disk_wal_fsync_duration_seconds_bucket"
EXPIRY = 'rallypoint_certificate_expiry_timestamp_seconds{use="peer CA"}'
DAY = 86400

# For each alert: series with their values for 90 minutes, first such that it fires, then such that it never does.
CASES: dict[str, dict[str, tuple[str, str]]] = {
    "NoLeader": {"etcd_server_has_leader": ("0x90", "1x88 0 1")},
    "TwoClusters": {"rallypoint_rival_cluster": ("1x90", "0x90")},
    "ScrapeFails": {"up": ("0x90", "1x80 0x3 1x5")},
    "MemberUnreachable": {"rallypoint_members": ("3x90", "3x90"), "etcd_network_active_peers": ("1x90", "2x90")},
    "SizeDiffers": {"rallypoint_wanted_voters": ("3x90", "3x40 5x49"), "rallypoint_voters": ("5x90", "3x50 5x39")},
    "FrequentElections": {"etcd_server_leader_changes_seen_total": ("0+1x90", "1x70 2 3 4x17")},
    "WritesFail": {"etcd_server_proposals_failed_total": ("0+1x90", "0x70 500x19")},
    "Overloaded": {"rallypoint_overloaded": ("1x90", "0x80 1 0x8")},
    "SlowDisk": {
        FSYNC + '{le="0.0512"}': ("0+900x90", "0+995x90"),
        FSYNC + '{le="0.4096"}': ("0+1000x90", "0+1000x90"),
        FSYNC + '{le="+Inf"}': ("0+1000x90", "0+1000x90"),
    },
    "DiskSpaceLow": {
        "rallypoint_disk_free_bytes": ("19x90", "21x90"),
        "rallypoint_disk_size_bytes": ("100x90", "100x90"),
    },
    "DiskAlmostFull": {
        "rallypoint_disk_free_bytes": ("3000000000x90", "3100000000x90"),
        "rallypoint_disk_size_bytes": ("10000000000x90", "10000000000x90"),
        "etcd_mvcc_db_total_size_in_bytes": ("1000000000x90", "1000000000x90"),
    },
    "QuotaAlmostFull": {
        "etcd_mvcc_db_total_size_in_use_in_bytes": ("81x90", "79x90"),
        "etcd_server_quota_backend_bytes": ("100x90", "100x45 0x44"),
    },
    "QuotaFull": {'rallypoint_alarm{type="NOSPACE"}': ("1x90", "0x90")},
    "PrefixQuotaAlmostFull": {
        'rallypoint_quota_used{prefix="/a/",resource="keys"}': ("81x90", "79x90"),
        'rallypoint_quota_limit{prefix="/a/",resource="keys"}': ("100x90", "100x45 0x44"),
    },
    "CapacityAlmostFull": {
        'rallypoint_capacity_used{resource="stores"}': ("81x90", "79x90"),
        'rallypoint_capacity_limit{resource="stores"}': ("100x90", "100x90"),
    },
    "Corrupt": {'rallypoint_alarm{type="CORRUPT"}': ("1x90", "0x90")},
    "ReleasesDisagree": {"rallypoint_state_differs": ("1x90", "0x90")},
    "ConnectionsRefused": {"rallypoint_http_connections_refused_total": ("0+1x90", "7x90")},
    "TlsHandshakesFail": {"rallypoint_tls_failures_total": ("0+1x90", "0x70 9x19")},
    "CertificateExpiresSoon": {EXPIRY: (f"{20 * DAY}x90", f"{22 * DAY}x90")},
    "CertificateExpiresNow": {EXPIRY: (f"{DAY}x90", f"{22 * DAY}x90")},
    "DataCheckLate": {"rallypoint_state_checked_timestamp_seconds": ("-170000+0x90", "-160000+0x90")},
    "BackupLate": {
        "rallypoint_backup_age_seconds": ("3600+60x90", "0+60x90"),
        "rallypoint_backup_interval_seconds": ("3600x90", "3600x90"),
    },
    "JobCrashLoop": {
        'rallypoint_job_needs_attention{run="a",status="failing"}': ("_x80 1x9", "_x90"),
        'rallypoint_job_needs_attention{run="a",status="restarting"}': ("_x90", "1x90"),
    },
    "JobFailed": {
        'rallypoint_job_needs_attention{run="a",status="failed"}': ("_x89 1", "_x90"),
        'rallypoint_job_needs_attention{run="a",status="slow"}': ("_x90", "1x90"),
    },
    "JobWaits": {
        'rallypoint_job_state{run="a",state="forming"}': ("1x80 stale", "1x10 stale"),
        'rallypoint_job_state{run="a",state="restarting"}': ("_x80 1x10", "_x90"),
        'rallypoint_job_state{run="a",state="running"}': ("_x90", "_x11 1x79"),
    },
    "JobStalled": {'rallypoint_job_stalled{run="a"}': ("1x90", "0x60 1x8 0x20")},
    "JobRestartsOften": {'rallypoint_job_restarts_total{run="a"}': ("0x70 1 2 3 4x16", "0x70 1 2 3x17")},
    "JobSlow": {'rallypoint_job_slow{run="a"}': ("1x90", "0x60 1x10 0x18")},
    "JobLowGoodput": {'rallypoint_job_goodput_ratio{run="a"}': ("0.7x90", "0.1x30 0.9x59")},
}
ALERTS_OF_EACH_MEMBER = "NoLeader ScrapeFails WritesFail SlowDisk ConnectionsRefused TlsHandshakesFail DataCheckLate"
ALERTS_OF_EACH_MEMBER += " DiskSpaceLow DiskAlmostFull CertificateExpiresSoon CertificateExpiresNow Overloaded"


def program(name: str) -> Path:
    path = REPOSITORY / "build/prometheus/usr/bin" / name
    assert path.exists(), f"{path} is missing; run `tests/run monitoring`"
    return path


def promtool(*arguments: str | Path, text: str = "") -> str:
    """Returns its complaints."""
    ended = subprocess.run([program("promtool"), *arguments], input=text, capture_output=True, text=True, check=False)
    return "" if ended.returncode == 0 else ended.stdout + ended.stderr


def test_each_alert_has_a_case() -> None:
    assert ["Rallypoint" + name for name in CASES] == ALERTS


@pytest.mark.parametrize("fires", [True, False])
def test_each_alert_fires_only_when_it_should(tmp_path: Path, fires: bool) -> None:
    """Two members export the same values, and so does an etcd that the rules must ignore."""
    tests = []
    for name, case in CASES.items():
        series = []
        for selector, values in case.items():
            metric, _, labels = selector.rstrip("}").partition("{")
            for job, instance in (("rallypoint", "n1"), ("rallypoint", "n2"), ("etcd", "e1")):
                target = f'job="{job}",cluster="{job}",namespace="team",instance="{instance}"'
                series.append({"series": f"{metric}{{{target},{labels}}}", "values": values[not fires]})
        count = 2 if name in ALERTS_OF_EACH_MEMBER.split() else 1
        fired = [name, "CertificateExpiresSoon"] if name == "CertificateExpiresNow" else [name]
        kept = 'cluster="rallypoint",namespace="team"'
        samples = [{"labels": f'{{alertname="Rallypoint{one}",{kept}}}', "value": count} for one in fired]
        check = {
            "expr": 'count by (alertname, cluster, namespace) (max_over_time(ALERTS{alertstate="firing"}[2h]))',
            "eval_time": "90m",
            "exp_samples": samples if fires else [],
        }
        tests.append({"name": name, "interval": "1m", "input_series": series, "promql_expr_test": [check]})
    (tmp_path / "cases.json").write_text(json.dumps({"rule_files": [str(FILES / "alerts.yaml")], "tests": tests}))
    assert promtool("test", "rules", tmp_path / "cases.json") == ""


class Prometheus:
    def __init__(self, port: int) -> None:
        self.port = port

    def get(self, path: str, **query: str) -> Any:
        answer = request(self.port, "GET", "/api/v1/" + path, query=query)
        assert answer.status == 200, (query, answer)
        return answer.json["data"]

    def is_ready(self) -> bool:
        with contextlib.suppress(OSError):
            return bool(request(self.port, "GET", "/-/ready").status == 200)
        return False

    def query(self, expression: str) -> list[Any]:
        """Fills in the dashboard's variables. NaN is no data."""
        all_runs = DASHBOARD["templating"]["list"][2]["allValue"]
        for name, value in (("$cluster", "production"), ("$run", all_runs), ("$__rate_interval", "1m")):
            expression = expression.replace(name, value)
        return [row for row in self.get("query", query=expression)["result"] if row["value"][1] != "NaN"]


@contextlib.contextmanager
def run_prometheus(folder: Path, cluster: Cluster) -> Iterator[Prometheus]:
    """It has the configuration of the manual, with this cluster's addresses, which serve no TLS."""
    config = MANUAL.split("```yaml\n")[1].split("```")[0]
    config = re.sub(r"targets: .*", f"targets: {[f'127.0.0.1:{node.client_port}' for node in cluster.nodes]}", config)
    config = config.replace("scheme: https", "scheme: http")
    (folder / "prometheus.yml").write_text("global: {scrape_interval: 2s}\n" + config)
    (folder / "ca.crt").symlink_to(Certificates(cluster.binary, folder / "certs").ca)
    (folder / "rallypoint-password").write_text("metrics-password")
    (folder / "alerts.yaml").symlink_to(FILES / "alerts.yaml")
    prometheus = Prometheus(free_ports(1)[0])
    options = [f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data", "--log.level=warn"]
    with subprocess.Popen(
        [program("prometheus"), *options, f"--web.listen-address=127.0.0.1:{prometheus.port}"], cwd=folder
    ) as process:
        try:
            wait_for("Prometheus", prometheus.is_ready, 60)
            yield prometheus
        finally:
            process.kill()


def test_every_query_returns_data(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    (tmp_path / "size").write_text("3")
    options = [f"--backup-dir={tmp_path}/backups", f"--wanted-size-file={tmp_path}/size", "--allow-join", "--auto-tls"]
    cluster = make_cluster(3, *options)
    root = Http(cluster.nodes[0].client_port)
    wait_for_newest_version(cluster.nodes[0])
    root.add_user("metrics", ALL_JOBS)
    root.enable_auth()
    root.call("Quotas/Set", {"prefix": "/vision/", "keys": 10})
    job = ReportingJob(root, HOSTILE_ID)
    job.report(1, 1, 1)
    job.restart()
    ReportingJob(root, "failed")
    root.call("Rendezvous/Close", {"run": "failed", "reason": "out of retries"})
    waiting = Http(cluster.nodes[1].client_port).connection
    body = json.dumps(join_request("waiting", nodes=2))
    waiting.request("POST", gateway_paths()["Rendezvous/Join"], body, {"Authorization": root.credentials})

    with run_prometheus(tmp_path, cluster) as prometheus:
        looping = ReportingJob(root, "looping")  # It begins late, because a loop is over after a quiet minute.
        for _ in range(3):
            looping.restart()
        rules = [rule["query"] for group in prometheus.get("rules")["groups"] for rule in group["rules"]]
        assert len(rules) == len(ALERTS)
        empty = {re.sub(r" (==|<|>) [\d.]+$", "", rule) for rule in rules}  # without their thresholds
        empty |= {target["expr"] for panel in DASHBOARD["panels"] for target in panel.get("targets", [])}
        steps = iter(range(2, 1_000_000))

        def all_have_data() -> bool:
            job.report(*[next(steps)] * 3)
            while empty and prometheus.query(expression := min(empty)):
                empty.remove(expression)
            return not empty and len(prometheus.query("rallypoint_job_step")) == 3

        try:
            wait_for("data", all_have_data, 60)
        finally:
            print("The first query without data:", min(empty, default=None))
            print("Errors of scrapes:", [target["lastError"] for target in prometheus.get("targets")["activeTargets"]])

        values = {}
        for variable in DASHBOARD["templating"]["list"][1:]:
            selector, label = re.findall(r"label_values\((.*), (\w+)\)", variable["query"])[0]
            values[label] = {row["metric"][label] for row in prometheus.query(selector)}
        assert values == {"cluster": {"production"}, "run": {HOSTILE_LABEL, "looping", "waiting"}}

        # Three members report each job, and it counts once.
        panels = {panel["title"]: panel.get("targets") for panel in DASHBOARD["panels"]}
        for title, most in {"Jobs running": 2, "Jobs waiting": 1, "Nodes": 1, "Restarts": 3}.items():
            assert max(float(row["value"][1]) for row in prometheus.query(panels[title][0]["expr"])) == most, title
        troubles = [row["metric"] for row in prometheus.query(panels["Jobs that need attention"][0]["expr"])]
        assert sorted(row["status"] for row in troubles) == ["failed", "failing", "waiting"]
        assert "paused" in {row["metric"]["part"] for row in prometheus.query(panels["Lost time"][0]["expr"])}
        for title in ("Members missing", "Alarms"):
            assert prometheus.query(panels[title][0]["expr"])[0]["value"][1] == "0", title
    waiting.close()

    # The names that come from etcd break some of Prometheus' conventions.
    complaints = promtool("check", "metrics", text=root.request("GET", "/metrics").body.decode())
    assert [line for line in complaints.splitlines() if not line.startswith("etcd_")] == []
