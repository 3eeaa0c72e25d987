"""Headers that have moved can still be included by the paths that they were released with."""

import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
RELEASED = {
    "client": """call_contact call_session callback_thread channel_call connection dial_plan dialer dispatcher
        grpc_status hook_caller lease_session login rendezvous_session route store_cache store_call store_caller
        store_link store_waits tcpstore_session timers watch_session""",
    "rendezvous": "tcpstore_cache_rules tcpstore_decoder tcpstore_translate",
}


def test_each_former_path_leads_to_an_installed_header(tmp_path: Path) -> None:
    package, script = ROOT / "client/package", tmp_path / "forward.cmake"
    script.write_text(f'include("{package}/former_paths.cmake")\nrally_forward_former_paths("{tmp_path}")\n')
    subprocess.run(["cmake", "-P", script], check=True)
    install_rules = (package / "CMakeLists.txt").read_text()
    for folder, names in RELEASED.items():
        for name in names.split():
            directive, target, _ = (tmp_path / folder / f"{name}.h").read_text().split('"')
            assert directive == "#include " and name.endswith(Path(target).stem)
            assert (ROOT / target).is_file()
            assert f" {Path(target).parent}/*.h" in install_rules
