"""The examples of client/README.md, linked with the libraries that were built with the server."""

import pathlib
import subprocess

import pytest
from cluster import REPOSITORY, free_ports
from cpp_manual import check_examples, read_programs

HEADERS = [f"-I{REPOSITORY}", f"-I{REPOSITORY}/client/package/include"]


def test_the_examples_work_and_report_a_missing_cluster(binary: str, tmp_path: pathlib.Path) -> None:
    build = pathlib.Path(binary).parent
    if not (build / "librally_light.a").exists():
        pytest.skip("the target rally_light was not built beside the server")
    libraries = [f"-lrally_{name}" for name in ("light", "client", "net", "etcd_api", "rendezvous", "base")]
    flags = [*HEADERS, f"-I{build}/generated", f"-L{build}", *libraries, "-lprotobuf", "-lnghttp2", "-lssl", "-lcrypto"]
    programs = read_programs()
    for program in programs:
        source = program.write(tmp_path)
        subprocess.run(
            ["g++", "-std=c++20", "-Wall", "-Werror", source, "-o", source.with_suffix(""), *flags], check=True
        )
    check_examples(tmp_path)

    nobody = f"127.0.0.1:{free_ports(1)[0]}"
    running = [
        subprocess.Popen([tmp_path / program.name, nobody, str(number), "100"], cwd=tmp_path)
        for program in programs[1:]
        for number in range(len(program.examples))
    ]
    assert {process.wait(30) for process in running} == {1}


def test_the_light_header_needs_only_the_standard_library() -> None:
    command = ["g++", "-std=c++20", "-M", "-xc++", *HEADERS, "-"]
    included = subprocess.check_output(command, input="#include <rallypoint.h>", text=True).split()
    assert any(path.endswith("light/client.h") for path in included)
    assert not [path for path in included if {"boost", "google", "openssl", "nghttp2"} & set(path.split("/"))]
