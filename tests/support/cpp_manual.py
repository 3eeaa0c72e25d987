"""Turns the C++ blocks of client/README.md into programs outside the repository, and checks what they print."""

import dataclasses
import pathlib
import re
import subprocess

from cluster import REPOSITORY, Cluster

SIGNATURE = "Status example(Client& client, const std::string& endpoint);"
MAIN = """
int main(int, char** argv) {
  const std::vector examples = {NAMES};
  Client client({.endpoints = {argv[1]}, TIMEOUT});
  const Status status = examples.at(std::stoi(argv[2]))(client, argv[1]);
  std::cerr << status << std::endl;
  return status.is_ok() ? 0 : 1;
}
"""
TIMEOUTS = {
    "light": ".timeout = std::chrono::milliseconds(std::stoi(argv[3]))",
    "full": ".call_timeout = Duration::millis(std::stoi(argv[3]))",
}


@dataclasses.dataclass
class Program:
    name: str
    preamble: str
    examples: list[str]

    def write(self, folder: pathlib.Path) -> pathlib.Path:
        text = self.examples[0]
        if self.preamble:
            names = [f"example_{number}" for number in range(len(self.examples))]
            text = self.preamble
            for name, body in zip(names, self.examples, strict=True):
                text += f"{SIGNATURE[:-1].replace('example', name)} {{\n{body}}}\n"
            text += MAIN.replace("NAMES", ", ".join(names)).replace("TIMEOUT", TIMEOUTS[self.name])
        path = folder / f"{self.name}.cc"
        path.write_text(text)
        return path


def read_programs() -> list[Program]:
    first, *blocks = re.findall(r"(?s)```cpp\n(.*?)```", (REPOSITORY / "client" / "README.md").read_text())
    programs = [Program("first", "", [first])]
    for block in blocks:
        if SIGNATURE in block:
            programs.append(Program("light" if "<rallypoint.h>" in block else "full", block, []))
        else:
            programs[-1].examples.append(block)
    assert [program.name for program in programs] == ["first", "light", "full"]
    return programs


def check_examples(folder: pathlib.Path) -> None:
    """Runs each example of the programs in the folder. It must succeed, and print what its comments say."""
    with Cluster(1) as plain, Cluster(1, tls=True) as secure:
        (plain.base / "certs").symlink_to(secure.certificates.directory)
        for program in read_programs():
            for number, example in enumerate(program.examples):
                cluster = secure if "ca_file" in example else plain
                command = [str(folder / program.name), cluster.nodes[0].client_url, str(number), "10000"]
                ran = subprocess.run(command, cwd=plain.base, capture_output=True, text=True, timeout=60, check=False)
                expected = re.findall(r"// prints: (.*)", example)
                assert (ran.returncode, ran.stdout.splitlines()) == (0, expected), f"{example}\n{ran}"
