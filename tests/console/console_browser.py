"""Headless Chromium, used as a person uses it: elements are found by role and name, and each step waits for a condition."""

import json
import os
import shutil
import urllib.parse
from collections.abc import Callable
from typing import Any, TypeVar

from cluster import WaitTimeout, wait_for
from selenium import webdriver
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.remote.webelement import WebElement

WAIT_SECONDS = 30
# It leads to loopback, and the browser takes it for another machine.
REMOTE_HOST = "console.test"
Value = TypeVar("Value")

# Resolves with the next change of the page, or after a moment. Polling without it would take a whole core.
NEXT_CHANGE = """
const done = arguments[0];
const observer = new MutationObserver(() => { observer.disconnect(); done(); });
observer.observe(document, { subtree: true, childList: true, characterData: true, attributes: true });
setTimeout(() => { observer.disconnect(); done(); }, 250);
"""
ROWS = """
const titles = [...arguments[0].querySelectorAll("thead th")].map((cell) => cell.textContent);
return [...arguments[0].tBodies[0].rows].map((row) => [...row.cells].map((cell, i) => [titles[i] ?? i, cell.textContent]));
"""


def program(name: str) -> str:
    path = shutil.which(name)
    assert path, f"{name} is not on PATH; run deploy/install-packages console"
    return path


def plain(text: str) -> str:
    return text.replace("\u00a0", " ").strip()


def route(page: str, **parameters: str) -> str:
    return f"#/{page}?{urllib.parse.urlencode(parameters, quote_via=urllib.parse.quote)}".rstrip("?")


class Browser:
    def __init__(self) -> None:
        options = webdriver.ChromeOptions()
        options.binary_location = program("chromium")
        options.accept_insecure_certs = True  # Each test of TLS makes a CA of its own.
        options.set_capability("goog:loggingPrefs", {"browser": "SEVERE", "performance": "INFO"})
        options.add_experimental_option("perfLoggingPrefs", {"enablePage": False})
        switches = ["headless", "disable-gpu", "disable-background-networking", "disable-component-update"]
        switches += ["disable-dev-shm-usage", "no-proxy-server", "hide-scrollbars"]
        switches += [f"host-resolver-rules=MAP {REMOTE_HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
        for switch in switches + (["no-sandbox"] if os.geteuid() == 0 else []):
            options.add_argument("--" + switch)
        self.driver = webdriver.Chrome(service=Service(program("chromedriver")), options=options)
        self.network: list[dict[str, Any]] = []
        self.reset()

    def reset(self) -> None:
        """Leaves one new tab, which has no login."""
        old_tabs = self.driver.window_handles
        self.new_tab()
        tab = self.driver.current_window_handle
        for old in old_tabs:
            self.driver.switch_to.window(old)
            self.driver.close()
        self.driver.switch_to.window(tab)
        self.take_faults()

    def new_tab(self) -> None:
        self.driver.switch_to.new_window("tab")
        self.resize(1440, 900)
        self.set_scheme("light")

    def devtools(self, method: str, **parameters: Any) -> Any:
        return self.driver.execute_cdp_cmd(method, parameters)

    def script(self, source: str, *arguments: Any) -> Any:
        return self.driver.execute_script(source, *arguments)

    def resize(self, width: int, height: int, scale: float = 1) -> None:
        self.devtools(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=False
        )

    def set_scheme(self, scheme: str) -> None:
        self.devtools("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def open(self, address: str, page: str = "", **parameters: str) -> None:
        self.driver.get(f"{address}/console/{route(page, **parameters)}")
        assert "Rallypoint" in self.driver.title, f"the binary serves no console: {self.text()}"

    def wait(self, what: str, condition: Callable[[], Value]) -> Value:
        def attempt() -> Value | None:
            try:
                if value := condition():
                    return value
            except StaleElementReferenceException:
                pass
            self.driver.execute_async_script(NEXT_CHANGE)
            return None

        try:
            return wait_for(what, attempt, WAIT_SECONDS)
        except WaitTimeout as timeout:
            raise WaitTimeout(f"{timeout}; the page says:\n{self.text()[:3000]}") from None

    def look_for(self, role: str, name: str | None = None) -> WebElement | None:
        """Asks the accessibility tree, so it finds what a screen reader finds."""
        document = self.devtools("Runtime.evaluate", expression="document")["result"]["objectId"]
        wanted = {"role": role} if name is None else {"role": role, "accessibleName": name}
        nodes = self.devtools("Accessibility.queryAXTree", objectId=document, **wanted)["nodes"]
        node = next((node for node in nodes if not node["ignored"]), None)
        if node is None:
            return None
        handle = self.devtools("DOM.resolveNode", backendNodeId=node["backendDOMNodeId"])["object"]["objectId"]
        self.devtools(
            "Runtime.callFunctionOn", objectId=handle, functionDeclaration="function () { window.found = this; }"
        )
        return self.script("return window.found")

    def find(self, role: str, name: str | None = None) -> WebElement:
        return self.wait(f"the {role} {name!r}", lambda: self.look_for(role, name))

    def click(self, role: str, name: str) -> None:
        """Afterwards the pointer is moved away, because a table keeps its rows while it is there."""

        def has_clicked() -> bool:
            if element := self.look_for(role, name):
                element.click()
            return element is not None

        self.wait(f"a click on the {role} {name!r}", has_clicked)
        self.point_at(0, 0)

    def point_at(self, x: float, y: float) -> None:
        self.devtools("Input.dispatchMouseEvent", type="mouseMoved", x=x, y=y)

    def fill(self, role: str, name: str, text: str) -> None:
        self.script("arguments[0].focus(); arguments[0].select()", self.find(role, name))
        self.devtools("Input.insertText", text=text)

    def log_in(self, user: str, password: str) -> None:
        self.fill("textbox", "User", user)
        self.fill("textbox", "Password", password)
        self.click("button", "Log in")

    def text(self) -> str:
        return plain(self.script("return document.body?.innerText ?? ''"))

    def wait_text(self, text: str) -> None:
        self.wait(f"the text {text!r}", lambda: text in self.text())

    def verdict(self) -> str:
        return plain(self.script("return document.querySelector('h1')?.textContent ?? ''"))

    def wait_verdict(self, *parts: str) -> str:
        self.wait(f"a verdict with {parts}", lambda: all(part in self.verdict() for part in parts))
        return self.verdict()

    def wait_loaded(self) -> None:
        self.wait("all parts of the page", lambda: self.verdict() and "Loading…" not in self.text())

    def rows(self, table: str) -> list[dict[Any, str]]:
        """Each row maps the titles of the columns to its texts."""
        element = self.look_for("table", table)
        return [{title: plain(text) for title, text in row} for row in self.script(ROWS, element)] if element else []

    def wait_row(self, table: str, **cells: str) -> dict[Any, str]:
        """Waits for a row whose cells contain these texts. An underscore in a title stands for a space."""

        def matches(row: dict[Any, str]) -> bool:
            return all(text in row[title.replace("_", " ")] for title, text in cells.items())

        return self.wait(f"a row of {table} with {cells}", lambda: next(filter(matches, self.rows(table)), None))

    def network_events(self) -> list[dict[str, Any]]:
        """All events since the last reset. `tab` is the handle of the window."""
        for entry in self.driver.get_log("performance"):
            logged = json.loads(entry["message"])
            self.network.append(
                {"tab": logged["webview"], "method": logged["message"]["method"], **logged["message"]["params"]}
            )
        return self.network

    def requests(self, path: str = "") -> list[dict[str, Any]]:
        sent = (event for event in self.network_events() if event["method"] == "Network.requestWillBeSent")
        return [event for event in sent if path in event["request"]["url"]]

    def wait_refreshes(self, times: int = 1) -> None:
        """Waits until a whole refresh of this tab has begun and ended, so many times."""
        tab = self.driver.current_window_handle

        def begun() -> int:
            return sum(event["tab"] == tab for event in self.requests("/inspect/cluster"))

        wanted = begun() + times + 1
        self.wait(f"{times} refreshes", lambda: begun() >= wanted)

    def take_faults(self) -> list[str]:
        """Script errors, violations of the policy, and requests of the console to another origin."""
        # The browser also logs each answer with an error status, which the pages handle.
        faults = [entry["message"] for entry in self.driver.get_log("browser") if entry.get("source") != "network"]
        for event in self.requests():
            page, target = (urllib.parse.urlsplit(url) for url in (event["documentURL"], event["request"]["url"]))
            if "/console/" in page.path and page[:2] != target[:2]:
                faults.append(f"{page.geturl()} requested {target.geturl()}")
        self.network = []
        return faults
