"""The C++ examples of client/examples and docs/clients/cpp.md, linked with the libraries of the server's build."""

import contextlib
import pathlib
import re
import subprocess
import textwrap

import pytest
from cluster import REPOSITORY, free_ports
from cpp_manual import EXAMPLES, blocks_of, check_examples, read_examples, write_merged

HEADERS = [f"-I{REPOSITORY}", f"-I{REPOSITORY}/client/package/include"]


def test_the_examples_work_and_report_a_missing_cluster(binary: str, tmp_path: pathlib.Path) -> None:
    build = pathlib.Path(binary).parent
    if not (build / "librally_light.a").exists():
        pytest.skip("the target rally_light was not built beside the server")
    libraries = [f"-lrally_{name}" for name in ("light", "client", "net", "etcd_api", "rendezvous", "base")]
    flags = [*HEADERS, f"-I{build}/generated", f"-L{build}", *libraries, "-lprotobuf", "-lnghttp2", "-lssl", "-lcrypto"]
    for source in write_merged(tmp_path):
        subprocess.run(
            ["g++", "-std=c++20", "-Wall", "-Werror", source, "-o", source.with_suffix(""), *flags], check=True
        )

    # These wait for their timeouts while the others run.
    nobody = f"127.0.0.1:{free_ports(1)[0]}"
    with contextlib.ExitStack() as stack:
        running = {}
        for example in read_examples():
            running[example.name] = stack.enter_context(
                subprocess.Popen(example.command(tmp_path, nobody), cwd=tmp_path)
            )
            stack.callback(running[example.name].kill)
        check_examples(tmp_path)
        assert {name: process.wait(60) for name, process in running.items()} == dict.fromkeys(running, 1)


def test_the_manual_and_the_project_have_each_example() -> None:
    names = {example.name for example in read_examples()}
    manual = (REPOSITORY / "docs/clients/cpp.md").read_text()
    assert set(re.findall(r"/client/examples/(\w+)\.cc\)", manual)) == names
    assert set(re.findall(r"IN ITEMS (.*)\)", (EXAMPLES / "CMakeLists.txt").read_text())[0].split()) == names


def test_the_code_in_the_manual_is_taken_from_the_examples() -> None:
    whole, *parts = blocks_of("docs/clients/cpp.md", "cpp")
    assert whole == (EXAMPLES / "hello.cc").read_text() and parts
    for part in parts:
        assert any(textwrap.indent(part, "  ") in example.text for example in read_examples()), part


def test_the_light_header_needs_only_the_standard_library() -> None:
    command = ["g++", "-std=c++20", "-M", "-xc++", *HEADERS, "-"]
    included = subprocess.check_output(command, input="#include <rallypoint.h>", text=True).split()
    assert any(path.endswith("light/client.h") for path in included)
    assert not [path for path in included if {"boost", "google", "openssl", "nghttp2"} & set(path.split("/"))]
