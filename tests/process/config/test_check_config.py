"""`rallypoint --check-config` finds what would stop a start, and starts nothing."""

import os
import pathlib
import subprocess
from typing import Any

import pytest
from certificates import Certificates


def check(binary: str, folder: pathlib.Path, *arguments: str, **variables: str) -> tuple[int, str]:
    before = sorted(folder.rglob("*"))
    done = subprocess.run(
        [binary, "--check-config", *arguments],
        cwd=folder,
        env={**os.environ, **variables},
        capture_output=True,
        text=True,
        timeout=20,
        check=False,
    )
    assert sorted(folder.rglob("*")) == before
    return done.returncode, done.stdout + done.stderr


def test_it_runs_beside_the_member_that_it_checks(make_cluster: Any, binary: str, tmp_path: pathlib.Path) -> None:
    node = make_cluster(1, tls=True).nodes[0]
    code, out = check(binary, tmp_path, *node.arguments()[1:])
    assert code == 0 and "is valid" in out and "certificate" not in out
    node.wait_healthy()


def test_it_creates_no_files_and_shows_warnings(binary: str, tmp_path: pathlib.Path) -> None:
    (tmp_path / "c.yaml").write_text(
        "data-dir: a/b\nlog-outputs: log\naudit-log: audit\nauto-tls: true\npeer-auto-tls: true\n"
    )
    code, out = check(binary, tmp_path, "--config-file=c.yaml", ETCD_OTHER="x")
    assert code == 0 and "warning: " in out and "ETCD_OTHER" in out and "a/b is valid" in out


def test_backup_paths_cause_only_warnings_if_a_peer_may_have_data(binary: str, tmp_path: pathlib.Path) -> None:
    (tmp_path / "file").write_text("text")
    assert check(binary, tmp_path, "--restore-from=missing")[0] == 1
    code, out = check(binary, tmp_path, "--restore-from=missing", "--compat=0.3")
    assert code == 0 and "warning: --restore-from: can't read" in out
    code, out = check(binary, tmp_path, "--backup-dir=file/backups", "--restore-from=missing", "--join=127.0.0.1:1")
    assert code == 0 and "warning: --backup-dir: can't write" in out and "warning: --restore-from: can't read" in out


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        ("--heartbeat-interval=0", 2, "--heartbeat-interval"),
        ("--data-dir=file/d", 1, "Not a directory"),
        ("--data-dir=etcd", 1, "holds data of etcd"),
        ("--log-outputs=missing/log", 1, "--log-outputs: can't write missing/log"),
        ("--audit-log=etcd", 1, "Is a directory"),
        ("--auth-token=jwt,sign-method=HS256,priv-key=missing", 1, "missing"),
        ("--cert-file=file --key-file=file", 1, "TLS for clients"),
    ],
)
def test_it_names_each_mistake(binary: str, tmp_path: pathlib.Path, arguments: str, code: int, text: str) -> None:
    (tmp_path / "file").write_text("text")
    (tmp_path / "etcd/member/snap").mkdir(parents=True)
    result, out = check(binary, tmp_path, *arguments.split())
    assert result == code and text in out and "is valid" not in out


def test_it_finds_certificates_that_others_would_refuse(binary: str, tmp_path: pathlib.Path) -> None:
    ours, other = (Certificates(binary, tmp_path / "ours"), Certificates(binary, tmp_path / "other"))
    ours.run("create", "--member", "a=127.0.0.1", "--days=3")
    cert, key = ours.pair("a")
    files = [f"--peer-cert-file={cert}", f"--peer-key-file={key}", f"--peer-trusted-ca-file={other.ca}"]
    code, out = check(binary, tmp_path, *files, "--listen-peer-urls=https://127.0.0.9:7002")
    assert code == 0
    for text in ("expires within 3 days", "is not valid for 127.0.0.9", "no CA of --peer-trusted-ca-file"):
        assert text in out

    expired = str(tmp_path / "expired.crt")
    subprocess.run(["openssl", "x509", "-in", cert, "-signkey", key, "-days", "0", "-out", expired], check=True)
    code, out = check(binary, tmp_path, f"--cert-file={expired}", f"--key-file={key}")
    assert code == 1 and "error: the certificate of the client port has expired" in out
    assert check(binary, tmp_path, f"--cert-file={cert}", f"--key-file={other.pair()[1]}")[0] == 1


@pytest.mark.parametrize(
    ("data", "backups", "warns"),
    [("d", "d", True), ("d/", "./d/b", True), ("", "n.rallypoint/b", True), ("d", "d2", False), ("", "b", False)],
)
def test_backups_among_the_data(binary: str, tmp_path: pathlib.Path, data: str, backups: str, warns: bool) -> None:
    code, out = check(binary, tmp_path, "--name=n", f"--backup-dir={backups}", *(["--data-dir", data] if data else []))
    assert code == 0 and ("lies within the data directory" in out) == warns


@pytest.mark.parametrize(("host", "clashes"), [("127.0.0.1", True), ("0.0.0.0", True), ("127.0.0.2", False)])
def test_clients_and_peers_need_different_ports(binary: str, tmp_path: pathlib.Path, host: str, clashes: bool) -> None:
    urls = f"--listen-client-urls=http://{host}:7", "--listen-peer-urls=http://127.0.0.1:7"
    code, out = check(binary, tmp_path, *urls)
    assert (code, "use the same port" in out) == (int(clashes), clashes)


@pytest.mark.usefixtures("no_foreign_variables")
def test_a_doubtful_value_is_a_warning(binary: str, tmp_path: pathlib.Path) -> None:
    code, out = check(binary, tmp_path, "--auto-compaction-retention=1d", "--quota-backend-bytes=8")
    assert code == 0 and out.count("warning:") == 1 and "probably meant 8GiB" in out


def test_variables_of_the_python_package_cause_no_warning(binary: str, tmp_path: pathlib.Path) -> None:
    out = check(binary, tmp_path, RALLYPOINT_BINARY="x", RALLYPOINT_C_LIBRARY="x", RALLYPOINT_OTHER="x")[1]
    assert "_OTHER" in out and "RALLYPOINT_BINARY" not in out and "_C_LIBRARY" not in out


def test_a_start_warns_of_a_certificate_that_expires_soon(make_cluster: Any) -> None:
    cluster = make_cluster(1, start=False)
    certificates = Certificates(cluster.binary, cluster.base / "certs")
    certificates.run("create", "--member", "a=127.0.0.1", "--days=1")
    cert, key = certificates.pair("a")
    node = cluster.nodes[0]
    node.client_url = node.client_url.replace("http:", "https:")
    node.more_arguments = [f"--cert-file={cert}", f"--key-file={key}"]
    node.start().wait_logged("the certificate of the client port expires within 1 day; renew it")
