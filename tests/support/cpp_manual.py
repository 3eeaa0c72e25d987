"""Builds and runs the C++ examples of client/examples, and checks that they print what their comments say."""

import dataclasses
import pathlib
import re
import subprocess

from cluster import REPOSITORY, Cluster

EXAMPLES = REPOSITORY / "client" / "examples"
INCLUDE = re.compile(r"(?m)^#include .*\n")


@dataclasses.dataclass
class Example:
    name: str
    text: str

    @property
    def api(self) -> str:
        return "light" if "<rallypoint.h>" in self.text else "full"

    def command(self, folder: pathlib.Path, endpoint: str, *, merged: bool = True) -> list[str]:
        return [str(folder / self.api), self.name, endpoint] if merged else [str(folder / self.name), endpoint]


def read_examples() -> list[Example]:
    return [Example(path.stem, path.read_text()) for path in sorted(EXAMPLES.glob("*.cc"))]


def blocks_of(manual: str, language: str) -> list[str]:
    return re.findall(rf"(?s)```{language}\n(.*?)```", (REPOSITORY / manual).read_text())


def write_merged(folder: pathlib.Path) -> list[pathlib.Path]:
    """Writes one program for each API, whose first argument names the example.

    Most of the compiler's time goes into the headers, so each example gets a namespace instead of a file.
    """
    sources = []
    for api in ("light", "full"):
        includes, bodies, calls = "#include <string_view>\n", "", ""
        for example in read_examples():
            if example.api == api:
                space = f"example_{example.name}"
                includes += "".join(INCLUDE.findall(example.text))
                bodies += f"namespace {space} {{\n{INCLUDE.sub('', example.text)}}}\n"
                calls += (
                    f'if (std::string_view(argv[1]) == "{example.name}") return {space}::main(argc - 1, argv + 1);\n'
                )
        sources.append(folder / f"{api}.cc")
        sources[-1].write_text(f"{includes}{bodies}int main(int argc, char** argv) {{\n{calls}return 2;\n}}\n")
    return sources


def check_examples(folder: pathlib.Path, *, merged: bool = True) -> None:
    """Runs each example of the programs in the folder. It must succeed, and print what its comments say."""
    with Cluster(1) as plain, Cluster(1, tls=True) as secure:
        (plain.base / "certs").symlink_to(secure.certificates.directory)
        for example in read_examples():
            cluster = secure if "ca_file" in example.text else plain
            command = example.command(folder, cluster.nodes[0].client_url, merged=merged)
            ran = subprocess.run(command, cwd=plain.base, capture_output=True, text=True, timeout=60, check=False)
            expected = re.findall(r"// prints: (.*)", example.text)
            assert expected and (ran.returncode, ran.stdout.splitlines()) == (0, expected), f"{example.name}: {ran}"
