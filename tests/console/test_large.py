"""The size of a page does not grow with the cluster's data. bench.py measures the times."""

from collections.abc import Callable

import large_scene
import pytest
from cluster import Node
from console_browser import Browser
from selenium.webdriver import ActionChains


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_pages_stay_small_with_10_000_nodes_and_20_000_ended_jobs(
    browser: Browser, member: Node, address_of: Callable[[Node], str], figure: Callable[[str], None]
) -> None:
    large_scene.fill(member)
    address = address_of(member)
    for name, (page, parameters, table) in large_scene.PAGES.items():
        browser.open(address, page, **parameters)
        browser.wait_refreshes()
        assert browser.rows(table), name
        figure(f"{name}: {large_scene.count_elements(browser)} elements")
        assert large_scene.count_elements(browser) < large_scene.ELEMENTS_MAX, name

    browser.open(address)
    browser.click("link", "Ended 20,000")
    first_page = browser.wait("ended jobs", lambda: "40 of 20,000 jobs" in browser.text() and browser.rows("Jobs"))
    browser.click("link", "Next page")
    browser.wait(
        "other jobs", lambda: not {row["Job"] for row in browser.rows("Jobs")} & {row["Job"] for row in first_page}
    )

    browser.open(address, "job", id="large")
    browser.wait_text("A cell is a rack")
    racks = browser.script("return document.querySelector('canvas')")
    corner = (5 - racks.size["width"] // 2, 5 - racks.size["height"] // 2)
    ActionChains(browser.driver).move_to_element_with_offset(racks, *corner).click().perform()
    browser.wait_text("A cell is a node")
    browser.wait("the first rack", lambda: {row["Rack"] for row in browser.rows("Nodes")} == {"rack-000"})
