"""server/OPTIONS.md is generated from the option table."""

import subprocess

from cluster import REPOSITORY


def test_manual_matches_the_option_table(binary: str) -> None:
    generated = subprocess.check_output([binary, "--help-markdown"], text=True)
    assert "| `--max-txn-ops N` | 128 |" in generated
    written = (REPOSITORY / "server" / "OPTIONS.md").read_text()
    assert written == generated, "run: rallypoint --help-markdown > server/OPTIONS.md"
