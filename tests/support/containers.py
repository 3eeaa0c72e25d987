"""The environment of a container, without a container engine: a root directory and a DNS server on loopback."""

import random
import shutil
import socket
import struct
import threading
from pathlib import Path

NOBODY = 65534


class Root:
    """A read-only root file system with the binary and a writable /data. It has no /proc, /dev or /tmp."""

    def __init__(self, path: Path, binary: str) -> None:
        self.path, self.binary = path, binary
        for folder in ("etc", "data"):
            (path / folder).mkdir(parents=True, exist_ok=True)
        shutil.chown(path / "data", NOBODY)
        (path / "rallypoint").touch()

    def write(self, name: str, text: str) -> None:
        (self.path / name).unlink(missing_ok=True)  # It may be a link that leads out of the root.
        (self.path / name).write_text(text)

    def command(self, *arguments: str) -> list[str]:
        """Returns a command that runs the binary there as a user without an account. Its mounts end with it."""
        script = f"""set -e; root=$1 binary=$2; shift 2
            mount --bind "$root" "$root"
            mount --bind "$root/data" "$root/data"
            mount --bind "$binary" "$root/rallypoint"
            mount -o remount,bind,ro "$root"
            exec unshare --root="$root" --setuid={NOBODY} --setgid={NOBODY} /rallypoint "$@"
        """
        return ["unshare", "--mount", "sh", "-c", script, "sh", str(self.path), self.binary, *arguments]


class NameServer:
    """Answers 127.0.0.1 for the names in `delays`, after so many seconds. It never answers for other names."""

    def __init__(self) -> None:
        self.delays: dict[str, float] = {}
        self.asked: set[str] = set()
        self.address = f"127.53.{random.randrange(256)}.{random.randrange(1, 255)}"
        self._answers: list[threading.Timer] = []
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((self.address, 53))
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._socket.sendto(b"", (self.address, 53))
        self._thread.join()
        for answer in self._answers:
            answer.cancel()
            answer.join()
        self._socket.close()

    def _serve(self) -> None:
        while True:
            query, client = self._socket.recvfrom(512)
            if not query:
                return
            # RFC 1035 4.1: a header of 12 bytes, the labels of the name, the type, the class.
            name = query[13 : 13 + query[12]].decode()
            question = query[12 : query.index(0, 12) + 5]
            self.asked.add(name)
            if name not in self.delays:
                continue
            wants_ipv4 = question[-4:-2] == b"\0\1"
            reply = query[:2] + struct.pack("!5H", 0x8180, 1, wants_ipv4, 0, 0) + question
            if wants_ipv4:
                reply += struct.pack("!3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton("127.0.0.1")
            self._answers.append(threading.Timer(self.delays[name], self._socket.sendto, (reply, client)))
            self._answers[-1].start()
