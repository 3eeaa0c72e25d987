"""The page Keys shows, watches, edits and deletes keys, and never overwrites a change that the user has not seen."""

from collections.abc import Callable

import pytest
from cluster import Node
from console_browser import Browser
from rally import decode
from v3 import V3


@pytest.fixture
def address(member: Node, address_of: Callable[[Node], str]) -> str:
    return address_of(member)


def wait_value(browser: Browser, text: str) -> None:
    browser.wait(f"the value {text!r}", lambda: text in browser.find("group", "Value").text)


def test_the_tree_has_keys_with_and_without_a_leading_slash(browser: Browser, member: Node, address: str) -> None:
    for key in ("/a/x", "a/b/x", "a/b/y", "a/", "top"):
        V3(member).put(key, '{"id":9223372036854775807}')
    browser.open(address, "keys")
    browser.wait_verdict("5 keys take")
    browser.wait(
        "the top",
        lambda: [(row["Key"], row["Keys"]) for row in browser.rows("Keys")] == [("/", "1"), ("a/", "3"), ("top", "–")],
    )
    browser.click("link", "a/")
    browser.click("link", "b/")
    browser.click("link", "y")
    wait_value(browser, '"id": 9223372036854775807')
    browser.click("link", "Hex")
    wait_value(browser, "7b 22 69 64")
    browser.click("link", "All keys")
    browser.click("link", "Flat")
    browser.wait("all keys", lambda: len(browser.rows("Keys")) == 5)


def test_an_edit_keeps_the_lease_and_compares_the_revision(browser: Browser, member: Node, address: str) -> None:
    v3, lease = V3(member), 2**62 + 1
    v3.post("/lease/grant", {"ID": lease, "TTL": 3600})
    v3.put("lr", "0.1", lease=lease)
    browser.open(address, "keys", key="lr")
    browser.click("button", "Edit")
    browser.fill("textbox", "Value", "0.2 ü")
    browser.click("button", "Save")
    wait_value(browser, "0.2 ü")
    assert v3.range("lr")[0]["lease"] == str(lease)

    browser.click("button", "Edit")
    browser.fill("textbox", "Value", "mine")
    v3.put("lr", "theirs")
    browser.wait_text("theirs")  # The page behind the dialog has the new revision, and the dialog must not use that.
    browser.click("button", "Save")
    browser.wait_text("Somebody else has changed this key, so nothing was saved.")
    assert v3.get("lr") == "theirs"
    assert browser.find("textbox", "Value").get_attribute("value") == "mine"


def test_a_deletion_compares_the_revision(browser: Browser, member: Node, address: str) -> None:
    v3 = V3(member)
    v3.put("lr", "0.1")
    browser.open(address, "keys", key="lr")
    browser.click("button", "Delete")
    v3.put("lr", "0.2")
    browser.click("button", "Delete the key")
    browser.wait_text("so it was not deleted")
    assert v3.get("lr") == "0.2"
    browser.click("button", "Close")
    wait_value(browser, "0.2")
    browser.click("button", "Delete")
    browser.click("button", "Delete the key")
    browser.wait_text("This key does not exist.")
    assert v3.get("lr") is None


def test_values_that_a_text_field_would_change_are_edited_in_hex(browser: Browser, member: Node, address: str) -> None:
    V3(member).put("dos", "a\r\n")
    browser.open(address, "keys", key="dos")
    browser.click("button", "Edit")
    assert browser.find("textbox", "Value in hexadecimal").get_attribute("value") == "61 0d 0a"
    browser.fill("textbox", "Value in hexadecimal", "ff 0")
    browser.click("button", "Save")
    browser.wait_text("two hexadecimal digits")
    browser.fill("textbox", "Value in hexadecimal", "FF00\n0d")
    browser.click("button", "Save")
    wait_value(browser, "ff 00 0d")
    assert decode(V3(member).range("dos")[0]["value"]) == b"\xff\x00\r"


def test_older_revisions_end_at_the_compaction(browser: Browser, member: Node, address: str) -> None:
    v3 = V3(member)
    revisions = [v3.put("lr", value)["header"]["revision"] for value in ("first", "second", "third")]
    v3.post("/kv/compaction", {"revision": revisions[1]})
    browser.open(address, "keys", key="lr")
    browser.click("link", "Older revision")
    wait_value(browser, "second")
    assert browser.look_for("button", "Edit") is None
    browser.click("link", "Older revision")
    browser.wait_text("A compaction removes old ones.")
    browser.click("link", "Newest revision")
    wait_value(browser, "third")


def test_a_watch_misses_nothing_while_its_tab_is_hidden(browser: Browser, member: Node, address: str) -> None:
    v3 = V3(member)
    v3.put("lr", "old")
    browser.open(address, "keys", key="lr")
    wait_value(browser, "old")
    browser.click("button", "Watch")
    browser.wait_text("has not changed since the watch began")
    v3.put("lr", "seen")
    browser.wait_row("Changes", New_value="seen")
    tab = browser.driver.current_window_handle
    browser.new_tab()
    v3.put("lr", "unseen")
    v3.delete("lr")
    browser.driver.switch_to.window(tab)
    browser.wait(
        "all changes", lambda: [row["New value"] for row in browser.rows("Changes")] == ["deleted", "unseen", "seen"]
    )


def test_v2_keys_keep_their_time_to_live_and_are_compared(browser: Browser, member: Node, address: str) -> None:
    path = "/dir/a%20b%3F%23%25"
    member.put(path, "one", ttl=3600)
    browser.open(address, "keys", api="v2", prefix="/dir/")
    browser.click("link", "a b?#%")
    browser.click("button", "Edit")
    browser.fill("textbox", "Value", "x=1&y=+ü")
    browser.click("button", "Save")
    wait_value(browser, "x=1&y=+ü")
    assert member.read(path).json["node"]["ttl"] > 3000

    browser.click("button", "Delete")
    member.put(path, "theirs")
    browser.click("button", "Delete the key")
    browser.wait_text("so it was not deleted")
    browser.click("button", "Close")
    wait_value(browser, "theirs")
    browser.click("button", "Delete")
    browser.click("button", "Delete the key")
    browser.wait_text("This key does not exist.")
    assert member.read(path).status == 404
