"""Each page meets WCAG 2.2 AA as far as axe-core can tell, fits 320 px, and can be walked by keyboard."""

import os
import pathlib
import subprocess
from collections.abc import Callable

import pytest
from auth_clients import Http
from cluster import REPOSITORY, Node
from console_browser import Browser
from scene import Scene
from selenium.webdriver import ActionChains, Keys

PAGES = {
    "overview": ("", {}),
    "job": ("job", {"id": "resnet", "round": "1"}),
    "nodes": ("nodes", {}),
    "cluster": ("cluster", {}),
    "keys": ("keys", {"prefix": "config/", "key": "config/model"}),
    "history": ("keys", {"prefix": "config/", "key": "config/model", "show": "history"}),
    "locks": ("keys", {"tab": "locks"}),
    "space": ("keys", {"tab": "space"}),
    "quotas": ("keys", {"tab": "quotas"}),
}
RUN_AXE = """
const runOnly = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"];
return axe.run(document, { runOnly, resultTypes: ["violations"], preload: false }).then(({ violations }) =>
  violations.flatMap(({ id, nodes }) => nodes.slice(0, 3).map((node) => `${id}: ${node.html}: ${node.failureSummary}`)));
"""
# Notes each element that gets the focus, and whether the focus can be seen on it. Returns how many should get it.
FOLLOW_FOCUS = """
window.controls = [...document.querySelectorAll("a, button, input, select, [tabindex='0']")].filter((e) => e.checkVisibility());
window.walked = [];
document.addEventListener("keyup", () => {
  const box = document.activeElement.getBoundingClientRect();
  const isSeen = getComputedStyle(document.activeElement).outlineStyle !== "none" && box.bottom > 0 && box.top < innerHeight;
  if (isSeen) walked.push(document.activeElement);
});
return controls.length;
"""


@pytest.fixture(scope="session")
def axe() -> str:
    """The source of axe-core, in the version that deploy/packages.txt names."""
    lines = (line.split() for line in (REPOSITORY / "deploy/packages.txt").read_text().splitlines())
    package = next(words[1] for words in lines if words[:1] == ["npm-console"])
    folder = pathlib.Path(REPOSITORY, "build", "console-tools", package, os.environ.get("PYTEST_XDIST_WORKER", ""))
    source = folder / "node_modules/axe-core/axe.min.js"
    if not source.exists():
        subprocess.run(
            ["npm", "install", "--silent", "--no-audit", "--ignore-scripts", "--prefix", folder, package], check=True
        )
    return source.read_text()


def assert_accessible(browser: Browser, axe: str) -> None:
    """Light on a desktop, and dark on both a desktop and the narrowest phone."""
    browser.devtools("Runtime.evaluate", expression=axe)
    for scheme, width in (("light", 1440), ("dark", 1440), ("dark", 320)):
        browser.set_scheme(scheme)
        browser.resize(width, 900)
        browser.wait(
            scheme, lambda scheme=scheme: browser.script("return document.documentElement.dataset.theme") == scheme
        )
        assert browser.script(RUN_AXE) == [], f"{scheme} at {width} px"
        cut_off = "return [...document.querySelectorAll('html, .panel, .table')].filter((e) => e.scrollWidth > e.clientWidth).length"
        browser.wait(f"nothing is cut off at {width} px", lambda cut_off=cut_off: browser.script(cut_off) == 0)


@pytest.mark.parametrize("name", PAGES)
def test_a_page_is_accessible(
    browser: Browser, scene: Scene, address_of: Callable[[Node], str], axe: str, name: str
) -> None:
    page, parameters = PAGES[name]
    browser.open(address_of(scene.member), page, **parameters)
    browser.wait_loaded()
    browser.wait_refreshes(0)
    browser.script("arguments[0].click()", browser.find("button", "Pause"))
    browser.wait_loaded()

    browser.script("document.querySelector('.skip').focus()")
    controls = browser.script(FOLLOW_FOCUS)
    ActionChains(browser.driver).send_keys(Keys.SHIFT, Keys.TAB * (controls - 1)).perform()
    assert (
        browser.script("return controls.filter((control, place) => walked[place] !== control).map((e) => e.outerHTML)")
        == []
    )
    assert_accessible(browser, axe)


def test_a_dialog_works_by_keyboard(
    browser: Browser, scene: Scene, address_of: Callable[[Node], str], axe: str
) -> None:
    browser.open(address_of(scene.member), "job", id="llama")
    button = browser.find("button", "Cancel job")
    button.send_keys(Keys.ENTER)
    assert browser.find("textbox", "Type the job's name") == browser.driver.switch_to.active_element
    assert_accessible(browser, axe)
    ActionChains(browser.driver).send_keys(Keys.ESCAPE).perform()
    browser.wait("the focus is back", lambda: browser.driver.switch_to.active_element == button)
    browser.wait_refreshes()
    assert browser.driver.switch_to.active_element == button


def test_the_login_works_by_keyboard(
    browser: Browser, member: Node, address_of: Callable[[Node], str], axe: str
) -> None:
    Http(member.client_port).enable_auth()
    browser.open(address_of(member))
    browser.wait_verdict("Log in")
    assert_accessible(browser, axe)
    ActionChains(browser.driver).send_keys("root", Keys.TAB, "root-password", Keys.ENTER).perform()
    browser.find("button", "Log out")


def test_the_choices_of_theme_and_time_are_remembered(
    browser: Browser, member: Node, address_of: Callable[[Node], str]
) -> None:
    Http(member.client_port).call("Jobs/Submit", {"job": "train"})
    browser.open(address_of(member))
    browser.find("combobox", "Theme").send_keys("Dark")
    browser.find("combobox", "Times").send_keys("UTC")
    browser.driver.refresh()
    browser.wait_row("Jobs", Changed=" UTC")
    assert browser.script("return getComputedStyle(document.documentElement).colorScheme") == "dark"
