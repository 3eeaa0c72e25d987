"""Fetches what deploy/packages.txt lists into folders, without installing anything on the machine."""

from __future__ import annotations

import functools
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
CACHE = REPOSITORY / "build" / "wheels"
DEBIAN_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
SUITES = "bookworm(?:-updates|-security)?"


def run(*command: str | Path, cwd: Path | None = None) -> None:
    subprocess.run(command, cwd=cwd, check=True, stdin=subprocess.DEVNULL)


def output_of(*command: str | Path, cwd: Path | None = None) -> str:
    return subprocess.run(
        command, cwd=cwd, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True
    ).stdout


def read_group(group: str) -> list[str]:
    """Of the alternatives A|B it returns the last one, which is the name in Debian 12."""
    rows = (line.split() for line in (REPOSITORY / "deploy" / "packages.txt").read_text().splitlines())
    return [row[1].removesuffix("|-").split("|")[-1] for row in rows if row and row[0] == group]


def make_once(name: str, inputs: Sequence[str], make: Callable[[Path], None]) -> Path:
    """Returns a folder of the cache. `make` creates it, unless it has already succeeded for the same inputs."""
    folder, stamp = CACHE / name, CACHE / name / ".inputs"
    if not stamp.exists() or stamp.read_text() != "\n".join(inputs):
        shutil.rmtree(folder, ignore_errors=True)
        CACHE.mkdir(parents=True, exist_ok=True)
        make(folder)
        stamp.write_text("\n".join(inputs))
    return folder


def install_tools() -> Path:
    """Returns a virtual environment with the tools from PyPI."""
    names = read_group("pypi-wheel")

    def make(folder: Path) -> None:
        run(sys.executable, "-m", "venv", folder)
        run(folder / "bin" / "pip", "install", "-q", "--no-compile", *names)

    return make_once("tools", names, make)


@functools.cache
def apt_options(architecture: str, kind: str, configuration: Path = Path("/etc/apt"), cache: Path = CACHE) -> list[str]:
    """Returns options that show apt the current lists of this machine's Debian 12 mirrors, and no installed package."""
    state = cache / f"apt-{architecture}-{kind}"
    shutil.rmtree(state / "sources", ignore_errors=True)
    for name in ("lists/partial", "archives/partial", "sources"):
        (state / name).mkdir(parents=True, exist_ok=True)
    (state / "status").touch()
    for path in [*configuration.glob("sources.list"), *configuration.glob("sources.list.d/*")]:
        text = path.read_text()
        if path.suffix == ".sources":
            stanzas = [stanza for stanza in text.split("\n\n") if re.search(rf"(?m)^Suites:.* {SUITES}(\s|$)", stanza)]
            (state / "sources" / path.name).write_text(re.sub(r"(?m)^Types:.*", f"Types: {kind}", "\n\n".join(stanzas)))
        elif path.suffix == ".list":
            lines = re.findall(rf"(?m)^deb( .* {SUITES} main.*)", text)
            (state / "sources" / path.name).write_text("".join(f"{kind}{line}\n" for line in lines))
    values = {
        "APT::Architecture": DEBIAN_ARCHITECTURES[architecture],
        "APT::Architectures": DEBIAN_ARCHITECTURES[architecture],
        "APT::Sandbox::User": "root",  # The user _apt may not be allowed to enter the repository.
        "APT::Update::Error-Mode": "any",  # An old list would hide an update.
        "Dir::Cache": state,
        "Dir::Etc::SourceList": "/dev/null",
        "Dir::Etc::SourceParts": state / "sources",
        "Dir::State": state,
        "Dir::State::Status": state / "status",
    }
    options = [f"-o{key}={value}" for key, value in values.items()]
    run("apt-get", "-qq", *options, "update")
    return options


def offered_files(*command: str) -> list[str]:
    """Returns the names of the files that an apt-get command would download. They contain the versions."""
    with tempfile.TemporaryDirectory() as empty:
        lines = output_of(*command, f"-oDir::Cache::Archives={empty}", "--print-uris", cwd=Path(empty)).splitlines()
    return sorted(line.split()[1] for line in lines if line.startswith("'"))


def unpack_sources(group: str) -> Path:
    """Returns a folder with the newest version of each source package of the group, with Debian's patches applied."""
    names = read_group(group)
    command = ["apt-get", "-qq", *apt_options("x86_64", "deb-src"), "source", "--download-only", *names]

    def make(folder: Path) -> None:
        folder.mkdir()
        with tempfile.TemporaryDirectory() as downloads:
            run(*command, cwd=Path(downloads))
            for name in names:
                run("dpkg-source", "-q", "-x", next(Path(downloads).glob(f"{name}_*.dsc")), folder / name)

    return make_once(group, offered_files(*command), make)


def unpack_package(archive: Path, root: Path) -> None:
    """Also records the package, so that `dpkg-query --root` knows its version and its files."""
    database = root / "var" / "lib" / "dpkg"
    (database / "info").mkdir(parents=True, exist_ok=True)
    files = output_of("dpkg-deb", "--vextract", archive, root).splitlines()
    paths = (file.removeprefix(".").rstrip("/") for file in files)
    (database / "info" / f"{archive.name.split('_')[0]}.list").write_text(
        "".join(f"{path}\n" for path in paths if path)
    )
    fields = output_of("dpkg-deb", "--field", archive, "Package", "Source", "Version", "Architecture", "Maintainer")
    with (database / "status").open("a") as status:
        status.write(f"{fields}Description: unpacked\nStatus: install ok installed\n\n")


def unpack_root(name: str, architecture: str, names: Sequence[str]) -> Path:
    """Returns a folder with the newest files of these binary packages and of all that they depend on."""
    options = apt_options(architecture, "deb")
    command = ["apt-get", "-qq", *options, "install", "--download-only", "--no-install-recommends", *names]

    def make(folder: Path) -> None:
        with tempfile.TemporaryDirectory() as downloads:
            run(*command, f"-oDir::Cache::Archives={downloads}")
            for archive in sorted(Path(downloads).glob("*.deb")):
                unpack_package(archive, folder)
        # An absolute link would lead to this machine's own files.
        for link in [path for path in folder.rglob("*") if path.is_symlink() and path.readlink().is_absolute()]:
            target = "../" * len(link.parent.relative_to(folder).parts) + str(link.readlink()).lstrip("/")
            link.unlink()
            link.symlink_to(target)

    return make_once(f"{name}-{architecture}", offered_files(*command), make)
