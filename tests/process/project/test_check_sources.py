"""The build stops if a test file belongs to no program (tests/check_sources.cmake)."""

import pathlib
import subprocess

from cluster import REPOSITORY

PROJECT = f"""
cmake_minimum_required(VERSION 3.25)
project(example NONE)
add_custom_target(program SOURCES server/a_test.cc)
include("{REPOSITORY}/tests/check_sources.cmake")
rally_check_sources(bench)
"""


def test_a_new_file_that_no_program_takes_stops_the_next_build(tmp_path: pathlib.Path) -> None:
    source, build = tmp_path / "source", tmp_path / "build"
    for name in ("server/a_test.cc", "bench/b.cc"):
        (source / name).parent.mkdir(parents=True)
        (source / name).touch()
    (source / "CMakeLists.txt").write_text(PROJECT)
    subprocess.run(["cmake", "-G", "Ninja", "-S", source, "-B", build], check=True)
    subprocess.run(["cmake", "--build", build], check=True)

    (source / "server/tls_test.cc").touch()
    ended = subprocess.run(["cmake", "--build", build], capture_output=True, text=True, check=False)
    said = ended.stdout + ended.stderr
    assert ended.returncode != 0 and "belong to no test program" in said
    assert "server/tls_test.cc" in said and "a_test.cc" not in said
