"""Members and clients accept the chains that etcd or OpenSSL accepts, and no others. Weak keys are refused."""

import contextlib
import os
import pathlib
import random
import re
import socket
import ssl
import subprocess
from collections.abc import Iterable, Iterator

import pytest
import real_etcd
from certificates import Certificates
from chains import FAULTS, ODDITIES, OPENSSL_ODDITIES, WEAKNESSES, Plan, Variant, has_long_exponent
from cluster import free_ports, request, wait_for

RANDOM_CHAINS = int(os.environ.get("RALLYPOINT_CHAINS", "40"))
REFUSED = FAULTS | WEAKNESSES
VARIANTS = ODDITIES | OPENSSL_ODDITIES | {name: variant for name, (variant, _) in REFUSED.items()}


def write_chain(parent: pathlib.Path, name: str, variants: Iterable[Variant], intermediates: int = 0) -> pathlib.Path:
    plan = Plan(name, intermediates)
    for variant in variants:
        variant(plan)
    plan.write(parent / name)
    return parent / name


def context_with(chain: pathlib.Path, protocol: ssl._SSLMethod) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(chain / "chain.crt", chain / "key.pem")
    return context


@contextlib.contextmanager
def server_that_trusts(program: str, binary: str, chains: list[pathlib.Path], folder: pathlib.Path) -> Iterator[int]:
    """Starts our server or etcd with the CAs of all chains. Its output goes to the file `log`."""
    folder.mkdir()
    own = Certificates(binary, folder / "certs")
    (folder / "all.crt").write_bytes(b"".join((chain / "ca.crt").read_bytes() for chain in chains))
    port, peer, plain = free_ports(3)
    urls = {"client": f"https://127.0.0.1:{port}", "peer": f"http://127.0.0.1:{peer}"}
    command = [program, "--data-dir=data", f"--initial-cluster=default={urls['peer']}", "--client-cert-auth"]
    command += [f"--listen-{side}-urls={url}" for side, url in urls.items()]
    command += [f"--advertise-client-urls={urls['client']}", f"--initial-advertise-peer-urls={urls['peer']}"]
    command += [f"--listen-metrics-urls=http://127.0.0.1:{plain}", "--trusted-ca-file=all.crt"]
    command += ["--cert-file", own.pair("default")[0], "--key-file", own.pair("default")[1]]

    def is_healthy() -> bool:
        with contextlib.suppress(OSError):
            return bool(request(plain, "GET", "/health").status == 200)
        return False

    with open(folder / "log", "wb") as log, subprocess.Popen(command, cwd=folder, stdout=log, stderr=log) as process:
        try:
            wait_for("the server is healthy", is_healthy, 60)
            yield port
        finally:
            process.kill()


def server_accepts(port: int, chain: pathlib.Path) -> bool:
    context = context_with(chain, ssl.PROTOCOL_TLS_CLIENT)
    try:
        with context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30)) as link:
            link.sendall(b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            return link.recv(4096).startswith(b"HTTP/1.1 200")
    except (ssl.SSLError, ConnectionError):
        return False


def client_refusal(program: str, chain: pathlib.Path, host: str = "127.0.0.1") -> str | None:
    """Shows the chain to our command line or etcdctl. Returns None if that finishes the handshake, else our error."""
    context = context_with(chain, ssl.PROTOCOL_TLS_SERVER)
    context.set_alpn_protocols(["h2"])
    with socket.create_server((host, 0)) as listener:
        listener.settimeout(60)
        command = [program, f"--endpoints=https://{host}:{listener.getsockname()[1]}", f"--cacert={chain}/ca.crt"]
        command += ["--dial-timeout=60s", "--command-timeout=60s", "get", "k"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as client:
            try:
                link = listener.accept()[0]
                link.settimeout(60)
                context.wrap_socket(link, server_side=True).close()
                return None
            except (ssl.SSLError, ConnectionError):
                return "" if program == "etcdctl" else client.communicate(timeout=90)[1]
            finally:
                client.kill()


def openssl_accepts(chain: pathlib.Path, purpose: str) -> bool:
    """These are the settings of release 0.1.0."""
    command = ["openssl", "verify", "-auth_level", "2", "-partial_chain", "-purpose", purpose, "-trusted", "ca.crt"]
    command += ["-untrusted", "chain.crt", "chain.crt"]
    return subprocess.run(command, cwd=chain, capture_output=True, check=False).returncode == 0


@pytest.mark.slow
def test_each_oddity_is_accepted_and_each_fault_is_named(binary: str, tmp_path: pathlib.Path) -> None:
    good = [write_chain(tmp_path, name, [variant]) for name, variant in (ODDITIES | OPENSSL_ODDITIES).items()]
    # The oddity makes OpenSSL refuse the chain for a reason that is not the true one.
    bad = {
        write_chain(tmp_path, name, [ODDITIES["wrong key id"], make], 1): why for name, (make, why) in REFUSED.items()
    }
    with server_that_trusts(binary, binary, [*good, *bad], tmp_path / "server") as port:
        assert [chain.name for chain in good if not server_accepts(port, chain)] == []
        assert [chain.name for chain in bad if server_accepts(port, chain)] == []
        log = tmp_path / "server/log"
        wait_for("all refusals are logged", lambda: log.read_text().count("handshake failed") >= len(bad), 30)
    lines = [line for line in log.read_text().splitlines() if "handshake failed" in line]
    for chain, why in bad.items():
        assert any(f' {chain.name}\\"' in line and re.search(why, line) for line in lines), (chain.name, lines)
        assert re.search(why, client_refusal(binary, chain) or "accepted"), chain.name
    assert [chain.name for chain in good if client_refusal(binary, chain) is not None] == []
    assert "not for 127.0.0.2" in str(client_refusal(binary, tmp_path / "renewed CA", "127.0.0.2"))


def test_a_sent_ca_with_a_slow_key_is_not_tried(binary: str, tmp_path: pathlib.Path) -> None:
    # The oddity makes OpenSSL refuse the chain, so the rules of Go decide.
    chain = write_chain(tmp_path, "slow", [ODDITIES["wrong key id"], has_long_exponent], 1)
    assert re.search("CA certificate .* too weak or unusual", client_refusal(binary, chain) or "accepted")


@pytest.mark.slow
def test_random_chains_get_the_verdict_of_etcd_or_openssl(binary: str, tmp_path: pathlib.Path) -> None:
    real_etcd.require_server()
    choose = random.Random(1)
    recipes = {}
    for number in range(RANDOM_CHAINS):
        names = choose.sample([*ODDITIES, *OPENSSL_ODDITIES], choose.randint(1, 4))
        names += choose.sample(list(REFUSED), choose.choice([0, 0, 1, 1, 2]))
        recipes[write_chain(tmp_path, str(number), [VARIANTS[name] for name in names], choose.randint(0, 2))] = names
    verdicts = set()
    with (
        server_that_trusts(binary, binary, list(recipes), tmp_path / "ours") as ours,
        server_that_trusts(real_etcd.SERVER, binary, list(recipes), tmp_path / "etcd") as theirs,
    ):
        for chain, names in recipes.items():
            is_strong = not WEAKNESSES.keys() & names
            by_etcd, by_openssl = server_accepts(theirs, chain), openssl_accepts(chain, "sslclient")
            assert server_accepts(ours, chain) == (is_strong and by_etcd or by_openssl), (chain.name, names)
            verdicts.add((by_etcd, by_openssl))
            expected = is_strong and client_refusal("etcdctl", chain) is None or openssl_accepts(chain, "sslserver")
            assert (client_refusal(binary, chain) is None) == expected, (chain.name, names)
    assert {(True, False), (False, False), (True, True)} <= verdicts
