"""The Debian package on a fresh Debian 12: in a chroot, and on machines that systemd has booted."""

import re
import shutil
from pathlib import Path

import pytest
from cluster import REPOSITORY
from downloads import apt_options, make_once, output_of, read_group
from runc_hosts import Container, Network, mount, output

pytestmark = pytest.mark.long

CONFIGURATION = "/etc/rallypoint/rallypoint.yaml"
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin", "HOME": "/root", "container": "oci", "DEBIAN_FRONTEND": "noninteractive"}
# systemd needs these to confine a service. Without the others, it cannot change the machine's clock, modules or devices.
CAPABILITIES = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL SETGID SETPCAP SETUID SYS_ADMIN SYS_CHROOT SYS_PTRACE"


@pytest.fixture(scope="session")
def debian(needs_namespaces: None) -> Path:
    names = read_group("root-packages")

    def make(folder: Path) -> None:
        targets = ["indextargets", "--format=$(REPO_URI)", "Release: bookworm"]
        mirror = output_of("apt-get", *apt_options("x86_64", "deb"), *targets).split()[0]
        options = ["--variant=minbase", f"--include={','.join(names)}"]
        output("unshare", "--mount", "debootstrap", *options, "bookworm", folder, mirror)
        shutil.rmtree(folder / "var/cache/apt/archives")
        (folder / "etc/hostname").unlink()  # It has the name of this machine.
        (folder / "etc/dpkg/dpkg.cfg.d/quick").write_text("force-unsafe-io\n")

    return make_once("debian", names, make)


def copy_system(debian: Path, deb: Path, root: Path) -> Path:
    output("cp", "-a", debian, root)
    shutil.copy(deb, root / "root")
    return root


def make_older(deb: Path, folder: Path) -> None:
    output("dpkg-deb", "--raw-extract", deb, folder / "older")
    control = folder / "older/DEBIAN/control"
    control.write_text(re.sub("Version: .*", "Version: 0.0.1", control.read_text()))
    output("dpkg-deb", "-Znone", "--build", folder / "older", folder / "older.deb")


def in_chroot(root: Path, script: str) -> str:
    return output("unshare", "--net", "--mount", f"--root={root}", "--wd=/root", "bash", "-ec", script, env=ENVIRONMENT)


def boot(network: Network, number: int, root: Path) -> Container:
    capabilities = [f"CAP_{name}" for name in CAPABILITIES.split()]
    process = {
        "args": ["/lib/systemd/systemd"],
        "env": [f"{key}={value}" for key, value in ENVIRONMENT.items()],
        "cwd": "/root",
        "capabilities": dict.fromkeys(("bounding", "effective", "permitted"), capabilities),
    }
    mounts = [mount("/run", "tmpfs", "mode=755"), mount("/dev/shm", "tmpfs"), mount("/sys/fs/cgroup", "cgroup", "rw")]
    host = network.start(number, root, process, mounts, read_only=False)
    host.await_success("systemctl", "is-active", "multi-user.target")
    return host


def shell(host: Container, script: str) -> str:
    return host.run("bash", "-ec", script)


def manual_blocks(heading: str) -> list[str]:
    section = (REPOSITORY / "docs/operations/install.md").read_text().split(f"# {heading}\n")[1].split("\n##")[0]
    return re.findall(r"(?s)```sh\n(.*?)```", section)


def test_purge_keeps_the_data_and_the_keys_from_later_users(debian: Path, deb: Path, tmp_path: Path) -> None:
    root = copy_system(debian, deb, tmp_path / "root")
    make_older(deb, root / "root")
    assert "does not start by itself" in in_chroot(root, "dpkg -i older.deb")
    assert in_chroot(root, "stat -c '%U %a' /var/lib/rallypoint") == "rallypoint 700\n"
    assert not list(root.glob("etc/systemd/system/*/rallypoint.service"))
    uid = in_chroot(root, "id -u rallypoint").strip()
    gid = in_chroot(root, "id -g rallypoint").strip()
    secrets = "/var/lib/rallypoint/data /var/log/rallypoint/audit /etc/rallypoint/key"
    in_chroot(
        root,
        """runuser -u rallypoint -- sh -c 'echo data >/var/lib/rallypoint/data; echo audit >/var/log/rallypoint/audit'
        ln -s /etc/passwd /var/lib/rallypoint/link
        echo key >key; install -g rallypoint -m 640 key /etc/rallypoint/
        echo 'name: mine' >>/etc/rallypoint/rallypoint.yaml
        systemctl enable rallypoint""",
    )

    assert "does not start by itself" not in in_chroot(root, f"dpkg -i {deb.name}")
    assert (root / "etc/rallypoint/rallypoint.yaml").read_text().endswith("name: mine\n")
    assert in_chroot(root, "dpkg --verify rallypoint").split()[1:] == ["c", "/etc/rallypoint/rallypoint.yaml"]

    assert "/var/lib/rallypoint is kept" in in_chroot(root, "dpkg --purge rallypoint")
    left = output("find", root / "etc", root / "usr", "-name", "*rallypoint*").split()
    assert left == [str(root / "etc/rallypoint")]
    assert in_chroot(root, "id -u rallypoint").strip() == uid
    in_chroot(root, f"userdel rallypoint; groupadd -g {gid} later; useradd --system -u {uid} -g later later")
    assert in_chroot(root, f"! runuser -u later -- cat {secrets}").count("Permission denied") == 3

    in_chroot(root, f"dpkg -i {deb.name}")
    assert in_chroot(root, f"runuser -u rallypoint -- cat {secrets}") == "data\naudit\nkey\n"
    assert (root / "etc/passwd").stat().st_uid == 0
    assert in_chroot(root, f"! runuser -u later -- cat {secrets}").count("Permission denied") == 3


def test_purge_of_an_unused_package_leaves_no_file(debian: Path, deb: Path, tmp_path: Path) -> None:
    root = copy_system(debian, deb, tmp_path / "root")
    in_chroot(root, f"dpkg -i {deb.name}; rm {deb.name}; dpkg --purge rallypoint")
    assert output("find", root, "-name", "*rallypoint*") == ""


def test_service_is_confined_and_follows_the_package(debian: Path, deb: Path, network: Network, tmp_path: Path) -> None:
    root = copy_system(debian, deb, tmp_path / "root")
    make_older(deb, root / "root")
    host = boot(network, 1, root)
    host.run("dpkg", "-i", "older.deb")
    host.run("dpkg", "-i", deb.name)
    assert host.attempt("systemctl", "is-active", "rallypoint").stdout == "inactive\n"
    assert host.run("systemd-analyze", "verify", "rallypoint.service") == ""
    host.run("systemd-analyze", "security", "--offline=true", "--threshold=20", "rallypoint.service")

    shell(host, manual_blocks("Install on Debian or Ubuntu")[0])
    assert shell(host, "rallypoint put key value; rallypoint defrag >/dev/null") == "OK\n"
    pid = host.run("systemctl", "show", "--value", "-pMainPID", "rallypoint").strip()
    status = host.run("cat", f"/proc/{pid}/status")
    assert "Seccomp:\t2" in status and "CapBnd:\t0000000000000000" in status and "Uid:\t0" not in status
    assert re.search(r"(?m)^\S+ / \S+ ro,", host.run("cat", f"/proc/{pid}/mounts"))

    # The restrictions allow what the configuration file proposes.
    shell(
        host,
        f"""install -d -o rallypoint /mnt/backups/rallypoint /etc/systemd/system/rallypoint.service.d
        printf '[Service]\\nReadWritePaths=/mnt/backups/rallypoint\\n' >/etc/systemd/system/rallypoint.service.d/a.conf
        sed -i 's/^#audit-log/audit-log/; s/^#backup-dir/backup-interval: 1s\\nbackup-dir/' {CONFIGURATION}
        systemctl daemon-reload; systemctl restart rallypoint; rallypoint get key""",
    )
    host.await_success("sh", "-c", "rallypoint snapshot status $(ls /mnt/backups/rallypoint/*.db | tail -n 1)")
    host.await_success("grep", "KV/Range", "/var/log/rallypoint/audit.log")
    pid = host.run("systemctl", "show", "--value", "-pMainPID", "rallypoint").strip()

    host.run("dpkg", "-i", deb.name)
    assert host.run("systemctl", "show", "--value", "-pMainPID", "rallypoint").strip() not in (pid, "0")
    host.run("dpkg", "--purge", "rallypoint")
    assert host.attempt("systemctl", "is-active", "rallypoint").stdout == "inactive\n"
    shell(host, manual_blocks("Install on Debian or Ubuntu")[0])
    assert host.run("rallypoint", "get", "key") == "key\nvalue\n"


def test_root_restores_for_the_service(debian: Path, deb: Path, network: Network, tmp_path: Path) -> None:
    host = boot(network, 1, copy_system(debian, deb, tmp_path / "root"))
    host.run("dpkg", "-i", deb.name)
    shell(host, "systemctl start rallypoint; rallypoint put key value; rallypoint snapshot save backup.db")
    for clear in ("rm -r /var/lib/rallypoint/*", "rm -r /var/lib/rallypoint"):
        restore = "rallypoint snapshot restore backup.db --data-dir /var/lib/rallypoint && systemctl start rallypoint"
        shell(host, f"systemctl stop rallypoint; {clear}; {restore}")
        assert host.run("rallypoint", "get", "key") == "key\nvalue\n"


def test_unit_of_the_archive_runs_with_variables(debian: Path, deb: Path, network: Network, tmp_path: Path) -> None:
    root = copy_system(debian, deb, tmp_path / "root")
    output("dpkg-deb", "--extract", deb, tmp_path / "files")
    shutil.copy(tmp_path / "files/usr/bin/rallypoint", root / "usr/local/bin")
    shutil.copy(REPOSITORY / "deploy/rallypoint.service", root / "etc/systemd/system")
    (root / "etc/rallypoint.env").write_text("RALLYPOINT_NAME=mine\n")
    host = boot(network, 1, root)
    assert "mine" in shell(host, "systemctl enable --now rallypoint; /usr/local/bin/rallypoint member list")


def test_manual_gives_a_secured_cluster(debian: Path, deb: Path, network: Network, tmp_path: Path) -> None:
    install, create, configure, use = manual_blocks("Set up a secured cluster of three")
    hosts = [boot(network, i, copy_system(debian, deb, tmp_path / f"10.0.0.{i}")) for i in (1, 2, 3)]
    for host in hosts:
        shell(host, install)
    # The machines have no ssh, so the test does what the lines with scp say.
    shell(hosts[0], re.sub("scp .*", "", create))
    for source, number, target in re.findall(r"scp -rp (\S+) \$N(\d):(\S+)", create):
        output("cp", "-a", tmp_path / "10.0.0.1/root" / source, tmp_path / f"10.0.0.{number}/root" / target)
    for i, host in enumerate(hosts, 1):
        shell(host, configure.replace("NAME=n1 ADDRESS=$N1", f"NAME=n{i} ADDRESS=$N{i}"))

    as_root = configure.splitlines()[0] + "\n" + use
    hosts[0].await_success("bash", "-ec", as_root)
    assert shell(hosts[2], as_root + "rallypoint put key value").endswith("OK\n")
    assert shell(hosts[1], as_root + "rallypoint endpoint health").count("is healthy") == 3
    anonymous = hosts[1].attempt(
        "rallypoint", "--endpoints=https://10.0.0.1:2379", "--cacert=certs/ca.crt", "get", "key"
    )
    assert anonymous.returncode != 0 and "user name is empty" in anonymous.stdout
