"""Starts that must be refused with a clear error, and starts on damaged or full disks that must lose nothing."""
import ctypes
import errno
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import time

import pytest

from cluster import UNKNOWN_OUTCOME, free_ports, is_static, request, slowness, wait_for
from load import KeyWriter
from refused_starts import check_refused, single


def test_a_second_process_on_a_data_directory_is_refused(make_cluster, only_own):
    cluster = make_cluster(1)
    node = cluster.nodes[0]
    check_refused(single(cluster.binary, node.data_dir, name="n1"), str(node.data_dir))
    assert node.put("/still", "here").status == 201, "the first goes on"


@pytest.mark.parametrize("arguments, words", [
    (["--no-such-option"], ["no-such-option"]),
    (["--heartbeat-interval", "abc"], ["heartbeat-interval"]),
    (["--election-timeout", "100", "--heartbeat-interval", "100"], ["election-timeout"]),
    (["--listen-client-urls", "nonsense"], ["listen-client-urls"]),
    (["--initial-cluster", "other=http://127.0.0.1:1"], ["initial-cluster"]),
    (["--initial-cluster-state", "perhaps"], ["initial-cluster-state"]),
    (["--snapshot-count", "-1"], ["snapshot-count"]),
])
def test_a_bad_option_is_named(binary, tmp_path, only_own, arguments, words):
    check_refused(single(binary, tmp_path / "data", *arguments), *words)


def test_a_port_in_use_is_named(binary, tmp_path, only_own):
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.listen()
        port = holder.getsockname()[1]
        command = single(binary, tmp_path / "data", "--listen-client-urls", f"http://127.0.0.1:{port}")
        check_refused(command, str(port))
    assert not (tmp_path / "data" / "identity").exists(), "the next start could not found a larger cluster"


@pytest.mark.parametrize("option", ["--listen-peer-urls=", "--listen-metrics-urls=", "--listen-tcpstore-urls=job="])
def test_a_port_that_two_options_name_founds_no_cluster(binary, tmp_path, only_own, option):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    scheme = "tcp" if "tcpstore" in option else "http"
    check_refused(single(binary, tmp_path / "data", f"--listen-client-urls=http://{address}", f"{option}{scheme}://{address}"), address)
    assert not (tmp_path / "data" / "identity").exists()


def test_a_repeated_client_url_founds_no_cluster(binary, tmp_path, only_own):
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    check_refused(single(binary, tmp_path / "data", f"--listen-client-urls={url},{url}"), url)
    assert not (tmp_path / "data" / "identity").exists()


@pytest.mark.parametrize("options", [
    "--listen-peer-urls http://localhost:{client}",
    "--listen-tcpstore-urls=job=tcp://127.0.0.1:{store},job=tcp://localhost:{store}",
], ids=["early listener", "two names"])
def test_a_first_start_accepts_the_shared_ports_that_a_later_one_accepts(make_cluster, binary, only_own, options):
    if "peer" in options and not (is_static(binary) and os.uname().machine == "x86_64"):
        pytest.skip("only the static binary for x86-64 listens early")
    (node,) = make_cluster(1).nodes
    node.terminate()
    arguments = [*node.arguments(), *options.format(client=node.client_port, store=free_ports(1)[0]).split()]
    arguments[arguments.index("--listen-client-urls") + 1] = f"http://localhost:{node.client_port}"
    for start in ("later", "first"):
        node.start(arguments).wait_healthy()
        assert node.put("/start", start).status == 201
        node.terminate()
        shutil.rmtree(node.data_dir)


def test_a_cluster_of_one_says_that_it_ignores_the_other_founders(make_cluster, only_own):
    (node,) = make_cluster(1).nodes
    assert node.put("/kept", "x").status == 201
    node.terminate()
    founders = f"{node.name}={node.peer_url},other=http://127.0.0.1:{free_ports(1)[0]}"
    node.start([*node.arguments(), "--initial-cluster", founders]).wait_logged("--initial-cluster is ignored")
    node.wait_healthy()
    assert node.read("/kept").value == "x"


def test_a_data_directory_that_is_a_file_is_named(binary, tmp_path, only_own):
    path = tmp_path / "file"
    path.write_text("not a directory")
    check_refused(single(binary, path), str(path))
    assert path.read_text() == "not a directory"


def test_options_that_contradict_the_data_directory_are_refused(make_cluster, only_own):
    """The directory of n1 of a cluster of three, given to somebody else, is neither overwritten nor served."""
    cluster = make_cluster(3)
    first, second = cluster.nodes[:2]
    assert first.put("/kept", "x").status == 201
    first.terminate()
    check_refused([argument if argument != str(second.data_dir) else str(first.data_dir) for argument in second_arguments(cluster, second)],
                  str(first.data_dir))
    check_refused(single(cluster.binary, first.data_dir, name="n9"), str(first.data_dir))
    first.start().wait_healthy()
    assert first.read("/kept").value == "x"


def second_arguments(cluster, second):
    """n2's command line on free listening ports, so that only the contradiction can be what stops it."""
    client, peer = free_ports(2)
    arguments = second.arguments()
    arguments[arguments.index("--listen-client-urls") + 1] = f"http://127.0.0.1:{client}"
    arguments[arguments.index("--listen-peer-urls") + 1] = f"http://127.0.0.1:{peer}"
    return arguments


def test_zero_options_start_one_node_and_localhost_answers_both_ways(binary, tmp_path, only_own):
    if any(socket_is_open(port) for port in (2379, 2380)):
        pytest.skip("2379 or 2380 is in use on this machine")
    with open(tmp_path / "log", "wb") as log:
        process = subprocess.Popen([binary], cwd=tmp_path, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
    try:
        wait_for("port 2379", lambda: socket_is_open(2379) or process.poll() is not None, 5)
        assert process.poll() is None, (tmp_path / "log").read_text()
        assert (tmp_path / "default.rallypoint").is_dir()
    finally:
        process.terminate()
        process.wait(10)


def socket_is_open(port, host="127.0.0.1"):
    try:
        socket.create_connection((host, port), timeout=1).close()
        return True
    except OSError:
        return False


def test_localhost_is_served_on_ipv4_and_ipv6(binary, tmp_path):
    client, peer = free_ports(2)
    command = [binary, "--enable-v2", "--data-dir", str(tmp_path / "data"),
               "--listen-client-urls", f"http://localhost:{client}", "--advertise-client-urls", f"http://localhost:{client}",
               "--listen-peer-urls", f"http://localhost:{peer}"]  # PyTorch's EtcdServer starts it with exactly these
    with open(tmp_path / "log", "wb") as log:
        process = subprocess.Popen(command, cwd=tmp_path, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
    try:
        hosts = {address[4][0] for address in socket.getaddrinfo("localhost", client, type=socket.SOCK_STREAM)}
        for host in hosts:
            wait_for(f"{host} port {client}", lambda: socket_is_open(client, host), 5)
    finally:
        process.terminate()
        process.wait(10)


def test_torch_finds_the_port_bound_by_the_first_system_calls(binary, tmp_path, only_own):
    """PyTorch's EtcdServer tries for a millisecond, then sleeps a second. A process that is stopped right after its first
    system calls is as slow as can be: what connects must be taken all the same."""
    if not is_static(binary):
        pytest.skip("the dynamic loader makes system calls of its own before the binary's first ones")
    client, peer = free_ports(2)
    command = [binary, "--enable-v2", "--data-dir", str(tmp_path / "data"),
               "--listen-client-urls", f"http://localhost:{client}", "--advertise-client-urls", f"http://localhost:{client}",
               "--listen-peer-urls", f"http://localhost:{peer}"]
    libc = ctypes.CDLL(None, use_errno=True)
    trace_me, next_system_call, calls = 0, 24, 4  # ptrace's requests; socket, setsockopt, bind, listen
    child = os.fork()
    if child == 0:
        if libc.ptrace(trace_me, 0, None, None) == 0:
            os.execv(binary, command)
        os._exit(99)
    try:
        _, status = os.waitpid(child, 0)  # it stops at the exec
        if not os.WIFSTOPPED(status):
            pytest.skip("processes can't be traced here")
        for _ in range(2 * calls):  # each stops it when it begins and when it ends
            assert libc.ptrace(next_system_call, child, None, None) == 0
            os.waitpid(child, 0)
        assert socket_is_open(client)
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)


def test_exit_with_parent(binary, tmp_path, only_own):
    command = single(binary, tmp_path / "data")
    shell = subprocess.Popen(["/bin/sh", "-c", '"$@" & echo $!; read line', "sh", *command], stdin=subprocess.PIPE,
                             stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True,
                             env=dict(os.environ, RALLYPOINT_EXIT_WITH_PARENT="1"))
    child = int(shell.stdout.readline())
    wait_for("the node", lambda: pathlib.Path(tmp_path / "data").is_dir(), 5)
    shell.kill()
    shell.wait()

    def gone():
        try:
            return pathlib.Path(f"/proc/{child}/stat").read_text().rsplit(")", 1)[1].split()[0] == "Z"
        except FileNotFoundError:
            return True
    wait_for(f"the end of {child} with its parent", gone, 5)


# ---- disks -------------------------------------------------------------------------------------------------------


def log_segments(node):
    """The files of the node's log, newest last. Its own layout: */wal/* or names that begin with wal."""
    found = [path for path in node.data_dir.rglob("*") if path.is_file() and path.stat().st_size > 0
             and "wal" in str(path.relative_to(node.data_dir)).lower() and path.suffix not in (".lock", ".tmp")]
    assert found, f"no log files below {node.data_dir}: {sorted(map(str, node.data_dir.rglob('*')))}"
    return sorted(found, key=lambda path: path.name)


def last_data_byte(path):
    """Offset of the last byte that is not zero: segments are pre-written with zeros."""
    data = path.read_bytes().rstrip(b"\0")
    return len(data) - 1


def fill(cluster, count=300):
    writer = KeyWriter("disk", [cluster.leader()])
    writer.start()
    wait_for(f"{count} writes", lambda: len(writer.acknowledged) >= count or writer.error, 60)
    return writer.finish()


def test_a_torn_last_record_is_repaired_and_nothing_acknowledged_is_lost(cluster, own, only_own):
    writer = fill(cluster)
    victim = cluster.followers()[0]
    victim.kill()
    with open(log_segments(victim)[-1], "r+b") as segment:
        end = (last_data_byte(pathlib.Path(segment.name)) // 8 + 1) * 8  # frames are padded with zeros to 8 bytes
        segment.seek(end)
        segment.write(random.Random(5).randbytes(57))  # the beginning of a write that was never synced
    victim.start().wait_healthy()
    wait_for("the victim reads", lambda: victim.read("/load/disk/1").status == 200, 10)
    writer.check(victim)


def test_a_corrupt_record_is_named_and_loses_nothing(cluster, own, only_own):
    """Either the node refuses to start and says where, or it heals from its peers; it never serves a hole."""
    writer = fill(cluster)
    victim = cluster.followers()[0]
    victim.kill()
    path = log_segments(victim)[0]
    middle = last_data_byte(path) // 2
    with open(path, "r+b") as segment:
        segment.seek(middle)
        byte = segment.read(1)[0]
        segment.seek(middle)
        segment.write(bytes([byte ^ 0x55]))
    victim.start().process.may_end = True
    wait_for("the node heals or refuses", lambda: victim.healthy() or not victim.alive(), 20)
    said = victim.log_path.read_text(errors="replace").lower()
    assert path.name in said and ("corrupt" in said or "checksum" in said or "damage" in said), \
        f"the log does not name {path.name}:\n{victim.log_tail()}"
    if victim.alive():
        writer.check(victim)
    else:
        assert victim.process.returncode > 0, f"ended by a signal: {victim.process.returncode}\n{victim.log_tail()}"
    for node in cluster.others(victim):
        writer.check(node)
    assert cluster.leader().put("/goes/on", "x").status == 201


def test_a_wiped_member_comes_back_and_nothing_is_lost(cluster, only_own):
    writer = fill(cluster)
    victim = cluster.followers()[0]
    victim.kill()
    shutil.rmtree(victim.data_dir)
    victim.start()
    wait_for("the wiped member has the data", lambda: victim.healthy() and victim.read("/load/disk/300", quorum="false", timeout=2).status == 200, 30)
    writer.check(victim)
    other = next(node for node in cluster.others(victim) if not node.is_leader())
    other.kill()  # now a majority needs the one that was wiped
    assert victim.put("/with/the/wiped", "x", timeout=15).status == 201


@pytest.fixture
def small_disk(tmp_path):
    """small_disk(megabytes) mounts a tmpfs; unmounted at the end. Needs root."""
    mounted = []

    def mount(megabytes):
        directory = tmp_path / f"disk{len(mounted)}"
        directory.mkdir()
        done = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs", str(directory)], capture_output=True, text=True)
        if done.returncode != 0:
            pytest.skip(f"cannot mount a tmpfs: {done.stderr.strip()}")
        mounted.append(directory)
        return directory

    yield mount
    for directory in mounted:
        subprocess.run(["umount", "-l", str(directory)], check=False)


def fill_disk(directory, leave_bytes):
    """A file that takes all of the file system but so much."""
    with open(directory / "ballast", "wb") as ballast:
        # In steps, because the node makes and deletes files of its own meanwhile.
        size = 0
        while (room := os.statvfs(directory)).f_bavail * room.f_frsize > leave_bytes:
            step = min(room.f_bavail * room.f_frsize - leave_bytes, 8 << 20)
            try:
                os.posix_fallocate(ballast.fileno(), size, step)
                size += step
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
    return directory / "ballast"


def test_a_full_disk_loses_no_acknowledged_write(make_cluster, small_disk, only_own, figure):
    directory = small_disk(512)
    cluster = make_cluster(1, start=False, directory=directory, keep=True)
    node = cluster.nodes[0]
    node.log_path = directory.parent / "full.log"  # a log on the full disk could not say so
    cluster.start()
    ballast = fill_disk(directory, 6 << 20)
    acknowledged, refusal = 0, None
    deadline = time.monotonic() + 60
    while refusal is None and time.monotonic() < deadline:
        try:
            answer = node.put(f"/full/{acknowledged}", "x" * 60000, timeout=5)
            if answer.status != 201:
                refusal = f"answer {answer.status} {answer.body[:120]!r}"
            else:
                acknowledged += 1
        except UNKNOWN_OUTCOME as error:
            refusal = f"{type(error).__name__}, process {'alive' if node.alive() else f'exit {node.process.returncode}'}"
    assert refusal, f"{acknowledged} writes of 60 kB fitted on a full disk"
    figure(f"{acknowledged} writes, then {refusal}")
    logs = node.log_path.read_text(errors="replace").lower()
    assert "space" in logs or "full" in logs, f"the log does not say that the disk is full:\n{logs[-1500:]}"
    ballast.unlink()
    node.kill()
    node.start().wait_healthy()
    for number in range(acknowledged):
        assert node.read(f"/full/{number}").status == 200, f"acknowledged write {number} of {acknowledged} is lost"
    assert node.put("/again", "x").status == 201


def test_a_saved_snapshot_leaves_the_log_its_room(make_cluster, small_disk, binary, tmp_path):
    disk = small_disk(512)
    node = make_cluster(1, start=False).nodes[0]
    node.data_dir = disk / "data"
    node.start().wait_healthy()
    for number in range(200):
        assert node.put(f"/much/{number}", "x" * 60000).status == 201
    fill_disk(disk, 30 << 20)  # the snapshot would fit, and leave next to nothing
    save = [binary, "snapshot", "save", str(tmp_path / "saved"), "--endpoints", node.client_url]
    refused = subprocess.run(save, capture_output=True, text=True, timeout=60)
    assert refused.returncode != 0 and "are kept for the log" in refused.stderr, refused
    assert request(node.client_port, "DELETE", "/v2/keys/much/0").status == 200  # The disk is too full to grow, but the log has room.
    (disk / "ballast").unlink()
    wait_for("a write", lambda: node.put("/after", "x").status in (200, 201), 30)
    assert subprocess.run(save, capture_output=True, text=True, timeout=60).returncode == 0


def test_a_backup_fits_beside_the_reserve_and_gives_way_without_an_alarm(make_cluster, small_disk, binary, tmp_path, only_own):
    disk, reserve = small_disk(512), (512 << 20) // 10
    node = make_cluster(1, start=False).nodes[0]
    node.data_dir = disk / "data"
    node.start().wait_healthy()
    for number in range(400):
        assert node.put(f"/much/{number}", "x" * 60000).status == 201
    save = [binary, "snapshot", "save", str(tmp_path / "saved"), "--endpoints", node.client_url]
    subprocess.run(save, check=True, capture_output=True, timeout=60)
    node.terminate()
    node.start().wait_healthy()  # Now no flush is due, which would take room.
    wait_for("the spare file", (node.data_dir / "state/.spare").exists, 30)
    fill_disk(disk, reserve + (tmp_path / "saved").stat().st_size + (4 << 20))
    subprocess.run(save, check=True, capture_output=True, timeout=60)
    wait_for("the end of that backup", lambda: shutil.disk_usage(disk).free > reserve + (16 << 20), 30)
    with socket.create_connection(("127.0.0.1", node.client_port)) as stalled:
        stalled.sendall(b"POST /v3/maintenance/snapshot HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{}")
        received = b""
        while b"blob" not in received:
            received += stalled.recv(4096)
        (disk / "more").write_bytes(bytes(shutil.disk_usage(disk).free - reserve + (1 << 20)))
        wait_for("the deletion of the backup", lambda: shutil.disk_usage(disk).free > reserve, 30)
    assert node.put("/after", "x").status == 201 and "is full" not in node.log_tail(999)


@pytest.mark.slow
def test_a_member_with_a_full_disk_does_not_stop_the_others(make_cluster, small_disk, only_own):
    # ThreadSanitizer stops a process for seconds to read its symbols. Beside a silent member, the refusal of a write would be right.
    options = ["--election-timeout=4000"] if slowness() > 1 else []
    cluster = make_cluster(3, *options, start=False)
    victim = cluster.nodes[0]
    disk = small_disk(512)
    victim.data_dir = disk / "data"
    cluster.start()
    ballast = fill_disk(disk, 4 << 20)
    others = cluster.others(victim)
    for number in range(300):
        answer = others[number % 2].put(f"/full/{number}", "x" * 60000, timeout=20)
        assert answer.status == 201, f"write {number}: {answer}"
    ballast.unlink()
    victim.wait_healthy()
    wait_for("the member caught up", lambda: victim.read("/full/299", timeout=5).status == 200, 30)
