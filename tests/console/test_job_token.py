"""The console of an embedded job opens with the token that its agent prints, and not without it."""

import pathlib
import re
import sys

from cluster import free_ports, wait_for
from console_browser import Browser
from training import Training


def test_the_printed_address_opens_the_job_and_any_other_asks_for_the_token(
    browser: Browser, tmp_path: pathlib.Path
) -> None:
    job = Training(tmp_path, "1", "", script=[sys.executable, "-c", "import time; time.sleep(600)"])
    options = ["--no_python", "--rdzv_backend=rallypoint-embedded", "--rdzv_id=private"]
    job.start_torchrun("a", [*options, f"--rdzv_endpoint=127.0.0.1:{free_ports(1)[0]}"], {})
    try:
        printed = wait_for("the address", lambda: re.search(r"(http://\S+)&token=([\w-]+)", job.output()), 120)
        address, token = printed.groups()

        browser.driver.get(printed[0])
        browser.wait_verdict("private")
        assert browser.driver.current_url == address

        browser.reset()
        browser.driver.get(address)
        browser.wait_verdict("This job needs its token")
        browser.fill("textbox", "Token", token[::-1])
        browser.click("button", "Open")
        browser.wait_verdict("This job needs its token")
        browser.fill("textbox", "Token", f" {token} ")
        browser.click("button", "Open")
        browser.wait_verdict("private")
    finally:
        job.stop()
