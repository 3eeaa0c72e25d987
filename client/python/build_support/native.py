"""Builds the server and the client library, and puts them into the package.

A failure ends the process with one sentence, because pip would show an exception as a long traceback.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NoReturn

from . import conda_build
from .platform_tag import read_elf

PACKAGE = Path(__file__).resolve().parents[1]
_SERVER, _LIBRARY = "rallypoint", "librallypoint_c.so"
_SDIST_FOLDER = "cpp"
_SOURCE_FOLDERS = ("client", "raft", "rendezvous", "server", "storage", "deploy/conda")
_SOURCE_FILES = ("CMakeLists.txt", "CMakePresets.json", "LICENSE")
_SOURCE_FILES_OF_DEPLOY = ("deploy/conda-env", "deploy/packages.txt", "deploy/toolchain")
_C_LIBRARY = ("libc.", "libm.so", "libpthread.so", "libdl.so", "librt.so", "libresolv.so", "libutil.so", "ld-")
# The package loads these only if the system's own are missing or too old, so they do not count for the wheel's tag.
_CPP_RUNTIME = ("libstdc++.so", "libgcc_s.so")
# Debian's packages whose code is in the binaries. A test compares this with deploy/packages.txt.
# The names of Boost's packages contain its version.
LINKED_PACKAGES = """
    libboost1.*-dev libboost-json1.*-dev libboost-url1.*-dev libbz2-dev libc6 libcli11-dev libcrypt-dev libfmt-dev
    libjemalloc-dev liblz4-dev libnghttp2-dev libprotobuf-dev librocksdb-dev libsnappy-dev libspdlog-dev libssl-dev
    libstdc++6 libyaml-dev libzstd-dev zlib1g-dev
"""
_ADVICE = "install a prebuilt wheel, or the packages that 'deploy/install-packages build' installs on Debian or Ubuntu"


def _fail(reason: str) -> NoReturn:
    sys.exit(f"error: rallypoint cannot be built because {reason}.")


def _name_missing_programs(*names: str) -> str:
    missing = [name for name in names if not shutil.which(name)]
    return f"PATH has no {', '.join(missing)}" if missing else ""


def _announce(text: str) -> None:
    """pip hides the output of a build, so the text also goes to the terminal."""
    print(text, file=sys.stderr, flush=True)
    with contextlib.suppress(OSError), open(os.open("/dev/tty", os.O_WRONLY), "w") as terminal:
        print(f"\n{text}", file=terminal)


def _is_original(package: Path) -> bool:
    """pip before 21.3 builds in a copy of only this package. The copy has the times of the original's files."""
    original = package / "setup.py"
    return os.path.isfile(original) and original.stat().st_mtime_ns == (PACKAGE / "setup.py").stat().st_mtime_ns


def _find_sources() -> Path:
    typed_in = Path(os.environ.get("PWD", "."))
    checkouts = [root for root in (typed_in, *typed_in.parents) if _is_original(root / "client" / "python")]
    for root in (PACKAGE / _SDIST_FOLDER, PACKAGE.parent.parent, *checkouts):
        if (root / "client" / "c" / "rallypoint_c.h").exists():
            return root
    _fail(
        "its C++ sources are missing; install it from a whole checkout, an sdist or a wheel, "
        "and run a pip before 21.3 inside the checkout"
    )


def copy_sources(sdist: Path) -> None:
    """Copies what the C++ build needs into the tree of an sdist."""
    root, copy = _find_sources(), sdist / _SDIST_FOLDER
    for name in _SOURCE_FOLDERS:
        shutil.copytree(root / name, copy / name, ignore=shutil.ignore_patterns("python"), dirs_exist_ok=True)
    for name in (*_SOURCE_FILES, *_SOURCE_FILES_OF_DEPLOY):
        shutil.copy2(root / name, copy / name)


def _compile() -> Path:
    root = _find_sources()
    answer = subprocess.run([root / "deploy/toolchain", "--as-is"], stdout=subprocess.PIPE, text=True, check=False)
    if answer.returncode != 0:
        _fail("deploy/toolchain failed as shown above")
    cmake, preset = ["cmake"], "release"
    if answer.stdout.strip() == "conda":
        _announce(
            "rallypoint is built with a compiler and libraries from conda-forge. The first build downloads 0.3 GB,\n"
            "and takes about 15 minutes on 2 cores. 'pip install -v' shows the reason and the progress."
        )
        os.environ["PATH"] = f"{os.environ.get('PATH', os.defpath)}:{Path(sys.executable).parent}"  # It needs a Python.
        cmake, preset = [str(root / "deploy/conda-env"), "cmake"], "conda"
    elif missing := _name_missing_programs("cmake"):
        _fail(f"{missing}; {_ADVICE}")
    build = root / "build" / preset
    if subprocess.call([*cmake, "--preset", preset], cwd=root) != 0:
        _fail(f"{build} could not be configured, as shown above; {_ADVICE}")
    if subprocess.call([*cmake, "--build", str(build), "--target", "rallypoint", "rallypoint_c"]) != 0:
        _fail(f"the compiler, which needs 3 GB of memory, failed as shown above; {_ADVICE}")
    return build


def _find_build() -> Path:
    named = os.environ.get("RALLYPOINT_BUILD")
    if not named:
        return _compile()
    # pip changes the working directory, but PWD still names the one in which the user typed a relative path.
    candidates = [Path(named).expanduser(), Path(os.environ.get("PWD", ".")) / named]
    build = next((folder for folder in candidates if (folder / _SERVER).is_file()), candidates[0])
    if missing := [name for name in (_SERVER, _LIBRARY) if not (build / name).is_file()]:
        _fail(
            f"RALLYPOINT_BUILD={named} has no {' and no '.join(missing)}; "
            "build the targets rallypoint and rallypoint_c there, or unset the variable"
        )
    return build


def _copy_shared_libraries(library: Path, destination: Path) -> None:
    for name, path in re.findall(
        r"(?m)^\s*(\S+) => (.*?)(?: \(0x\w+\))?$", subprocess.check_output(["ldd", library], text=True)
    ):
        if path == "not found":
            _fail(f"{library} needs {name}, which is not installed; {_ADVICE}")
        if not Path(name).name.startswith(_C_LIBRARY):
            folder = destination / "runtime" if name.startswith(_CPP_RUNTIME) else destination
            folder.mkdir(exist_ok=True)
            shutil.copy2(path, folder / name)


def copy_licenses(destination: Path) -> None:
    """Copies Debian's copyright file of each linked library, and the license texts that these files refer to."""
    destination.mkdir()
    documents = Path("/usr/share/doc")
    for pattern in LINKED_PACKAGES.split():
        package = max((folder.name for folder in documents.glob(pattern)), default=pattern)
        notice = documents / package / "copyright"
        if not notice.is_file():
            print(f"warning: {notice} is missing; add that license before you distribute the wheel", file=sys.stderr)
            continue
        shutil.copy(notice, destination / package.removesuffix("-dev"))
        for text in re.findall(r"/usr/share/common-licenses/[\w.-]*\w", notice.read_text(errors="replace")):
            if Path(text).is_file():
                shutil.copy(text, destination)


def _install_system_build(build: Path, destination: Path) -> None:
    if missing := _name_missing_programs("readelf", "strip"):
        _fail(f"{missing}; {_ADVICE}")
    server, library = read_elf(build / _SERVER), read_elf(build / _LIBRARY)
    if server.architecture != library.architecture:
        _fail(f"the server is for {server.architecture} and the library for {library.architecture}")
    if server.libraries:
        print(f"warning: {build / _SERVER} is not static, so it runs only where its libraries are", file=sys.stderr)
    copy_licenses(destination / "licenses")
    for name, file in ((_SERVER, server), (_LIBRARY, library)):
        shutil.copy2(build / name, destination / name)
        if not file.stripped and file.architecture == os.uname().machine:
            subprocess.run(["strip", "--strip-unneeded", destination / name], check=True)
    if not all(name.startswith(_C_LIBRARY) for name in library.libraries):
        _copy_shared_libraries(build / _LIBRARY, destination)


def _install_conda_build(build: Path, prefix: Path, destination: Path) -> None:
    """The build has given the client its libraries already. The server gets its own here."""
    if not prefix.is_dir():
        _fail(f"{build} needs the environment {prefix}, which is gone; unset RALLYPOINT_BUILD")
    os.environ["PATH"] = f"{os.environ.get('PATH', os.defpath)}:{prefix}/bin"  # The wheel's tag needs readelf.
    shutil.copy2(build / _LIBRARY, destination)
    shutil.copytree(build / "client-libraries", destination / "client-libraries")
    server = destination / _SERVER
    subprocess.run([prefix / "bin/strip", "--strip-unneeded", "-o", server, build / _SERVER], check=True)
    bundle = Path(conda_build.read_setting(build, "CMAKE_HOME_DIRECTORY"), "deploy/conda/bundle-libraries")
    if subprocess.call(["bash", bundle, prefix, server, "server-libraries"]) != 0:
        _fail("the server's libraries could not be copied, as shown above")
    libraries = {path.name for path in (destination / "server-libraries").iterdir()}  # They include the client's.
    conda_build.copy_licenses(prefix, libraries, destination / "licenses")


def install_binaries(destination: Path) -> None:
    """Replaces the folder by one with the server, the library and the shared libraries that they need."""
    if not sys.platform.startswith("linux"):
        _fail("it runs only on Linux")
    build = _find_build()
    # An editable installation must still work if this fails.
    staged = destination.with_name(destination.name + ".new")
    shutil.rmtree(staged, ignore_errors=True)
    staged.mkdir(parents=True)
    if prefix := conda_build.read_setting(build, "RALLY_CONDA_BUILD"):
        _install_conda_build(build, Path(prefix), staged)
    else:
        _install_system_build(build, staged)
    shutil.rmtree(destination, ignore_errors=True)
    staged.rename(destination)
