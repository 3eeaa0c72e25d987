"""`--help-markdown` prints the manual of all options."""

import re
import subprocess


def test_manual_has_the_supported_refused_and_ignored_options(binary: str) -> None:
    manual = subprocess.check_output([binary, "--help-markdown"], text=True)
    assert "| `--max-txn-ops N` | 128 |" in manual
    usage = subprocess.check_output([binary, "--help"], text=True).split("\nMember:\n")[1]
    options = {*re.findall(r"(?m)^  (--[\w-]+)", usage), "--force-new-cluster", "--wal-dir"}
    assert options <= set(re.findall(r"`(--[\w-]+)", manual))
