"""An unpacked image, and containers that runc makes of it as Docker would."""

import json
import shlex
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from runc_hosts import Container, Network, bind, output

DATA = "/var/lib/rallypoint"


def isolated(*command: str | Path) -> str:
    """skopeo and buildah keep caches and locks in folders of the machine."""
    script = 'for d in /run /var/lib /var/cache /etc/cni; do [ ! -d $d ] || mount -t tmpfs tmpfs $d; done; exec "$@"'
    return output("unshare", "--mount", "--net", "sh", "-ec", script, "sh", *command)


class Image:
    def __init__(self, source: str, folder: Path) -> None:
        self.folder, self.root = folder, folder / "root"
        self.root.mkdir(parents=True)
        isolated("skopeo", "copy", source, f"dir:{folder}/blobs")
        manifest = json.loads((folder / "blobs/manifest.json").read_text())
        self.settings = json.loads(self._blob(manifest["config"]).read_text())["config"]
        for layer in manifest["layers"]:
            output("tar", "--numeric-owner", "-xf", self._blob(layer), "-C", self.root)

    def _blob(self, descriptor: dict[str, Any]) -> Path:
        return self.folder / "blobs" / descriptor["digest"].removeprefix("sha256:")

    def entries(self) -> list[str]:
        return sorted(output("find", self.root, "-mindepth", "1", "-printf", "%P %U:%G %m%l\n").splitlines())

    def run(
        self, network: Network, number: int, volume: str, arguments: Sequence[str] = (), variables: Sequence[str] = ()
    ) -> Container:
        if not (self.folder / volume).exists():  # A new volume begins as a copy of the image's folder.
            output("cp", "-a", self.root / DATA[1:], self.folder / volume)
        uid, gid = map(int, self.settings["User"].split(":"))
        process = {
            "args": [*self.settings["Entrypoint"], *(arguments or self.settings["Cmd"])],
            "env": [*self.settings["Env"], *variables],
            "cwd": self.settings["WorkingDir"],
            "user": {"uid": uid, "gid": gid},
            "noNewPrivileges": True,
            "capabilities": {},
        }
        return network.start(number, self.root, process, [bind(self.folder / volume, DATA)])


class Project:
    """What `docker compose` does with services. Volumes are folders of `folder`, and outlive the containers."""

    def __init__(self, image: Image, network: Network, folder: Path) -> None:
        self._image, self._network, self.folder = image, network, folder

    def up(self, service: Mapping[str, Any], number: int = 1) -> Container:
        """Each container gets a new writable layer and new anonymous volumes."""
        settings, layer = self._image.settings, Path(tempfile.mkdtemp(dir=self.folder))
        output("cp", "-al", self._image.root, layer / "root")
        volumes = {target: self._volume(f"{layer.name}/volume", target) for target in settings["Volumes"]}
        for source, target in (volume.split(":") for volume in service.get("volumes", [])):
            volumes[target] = self._volume(source, target)
        command = service.get("command", [] if "entrypoint" in service else settings["Cmd"])
        uid, _, gid = str(service.get("user", settings["User"])).partition(":")
        process = {
            "args": [*words_of(service.get("entrypoint", settings["Entrypoint"])), *words_of(command)],
            "env": [*settings["Env"], *(f"{name}={value}" for name, value in service.get("environment", {}).items())],
            "cwd": service.get("working_dir", settings["WorkingDir"]),
            "user": {"uid": int(uid), "gid": int(gid or 0)},
            "capabilities": {},
        }
        mounts = [bind(source, target) for target, source in volumes.items()]
        return self._network.start(number, layer / "root", process, mounts, service.get("read_only", False))

    def _volume(self, source: str, target: str) -> Path:
        """A new named volume is a copy of the image's folder. Any other new folder belongs to root."""
        path, model = self.folder / source, self._image.root / target[1:]
        if not path.exists():
            if source.startswith("./") or not model.exists():
                path.mkdir(0o755)
            else:
                output("cp", "-a", model, path)
        return path


def words_of(command: str | Sequence[str]) -> list[str]:
    return shlex.split(command) if isinstance(command, str) else list(command)


def health_check(service: Mapping[str, Any]) -> list[str]:
    test = service["healthcheck"]["test"]
    kind, *words = ["CMD-SHELL", test] if isinstance(test, str) else test
    return words if kind == "CMD" else ["/bin/sh", "-c", *words]
