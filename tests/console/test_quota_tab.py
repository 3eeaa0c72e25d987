"""The tab Quotas shows how full each quota and each limit of the cluster is."""

from collections.abc import Callable

from auth_clients import Http, error_of
from cluster import Node, wait_for
from console_browser import Browser
from v3 import V3


def test_a_nearly_full_quota_is_the_verdict(browser: Browser, member: Node, address_of: Callable[[Node], str]) -> None:
    browser.open(address_of(member), "keys", tab="quotas")
    browser.wait_verdict("No quota is set.")
    client = Http(member.client_port)
    wait_for("a quota", lambda: not error_of(client, "Quotas/Set", {"prefix": "/a/", "keys": 5}), 60)
    browser.wait_verdict("1 quota has room.")
    for number in range(4):
        V3(member).put(f"/a/{number}", "x")
    browser.wait_verdict("/a/ uses 80")
    browser.wait_row("Quotas", Prefix="/a/", Resource="keys", Used="4", Limit="5", State="nearly full")
    browser.wait_row("Limits of the cluster", Resource="Worker stores", Limit="20,000")
