"""The page Keys shows, watches, creates, edits and deletes keys, and never overwrites a change that the user has not seen."""

from collections.abc import Callable

import pytest
from cluster import Node, request
from console_browser import Browser
from rally import decode
from selenium.webdriver.common.keys import Keys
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


def test_binary_values_are_edited_in_hex(browser: Browser, member: Node, address: str) -> None:
    V3(member).put("dos", "a\0\n")
    browser.open(address, "keys", key="dos")
    browser.click("button", "Edit")
    assert browser.find("textbox", "Value in hexadecimal").get_attribute("value") == "61 00 0a"
    browser.fill("textbox", "Value in hexadecimal", "ff 0")
    browser.click("button", "Save")
    browser.wait_text("two hexadecimal digits")
    browser.fill("textbox", "Value in hexadecimal", "FF00\n0d")
    browser.click("button", "Save")
    wait_value(browser, "ff 00 0d")
    assert decode(V3(member).range("dos")[0]["value"]) == b"\xff\x00\r"


PERSIAN = "\u0645\u06cc\u200c\u062e\u0648\u0627\u0647\u0645"
EMOJI = "\U0001f469\u200d\U0001f4bb"
TEXTS = {
    "windows": "\ufefflr=1\r\nname=x\r\n",
    "mixed": "a\r\nb\nlr=1\rc\r\r\n\nno final line end",
    "crlf-with-a-lone-cr": "a\rb\r\nlr=1\r\n\r",
    "old-mac": "a\rlr=1\r",
    "has-the-sign": "\u21b5\r\nlr=1\n",
    "joiners": f"\nlr=1 {PERSIAN}\u200f {EMOJI}\u00a0e\u0301\u2028\ufffd + %41 ;\t ",
}


def stored(member: Node, api: str, key: str) -> str:
    if api == "v2":
        return member.read(key).json["node"]["value"]
    return decode(V3(member).range(key)[0].get("value", "")).decode()


def type_after(browser: Browser, text: str, keys: str) -> None:
    field = browser.find("textbox", "Value")
    browser.script(
        "const [field, text] = arguments, at = field.value.indexOf(text) + text.length;"
        "field.focus(); field.setSelectionRange(at, at)",
        field,
        text,
    )
    field.send_keys(keys)


def save(browser: Browser, button: str = "Save") -> None:
    browser.click("button", button)
    browser.wait("the end of the dialog", lambda: not browser.look_for("dialog"))


@pytest.mark.parametrize(("api", "names"), [("v3", list(TEXTS)), ("v2", ["windows", "joiners"])])
def test_an_edit_changes_no_other_byte(
    browser: Browser, member: Node, address: str, api: str, names: list[str]
) -> None:
    line_ends = {"windows": "\r\n", "crlf-with-a-lone-cr": "\r\n", "old-mac": "\r"}
    for name in names:
        key, text = f"/{name}", TEXTS[name]
        (member if api == "v2" else V3(member)).put(key, text)
        browser.open(address, "keys", api=api, key=key)
        browser.find("heading", key)
        browser.click("button", "Edit")
        type_after(browser, "lr=1", Keys.BACKSPACE + "2" + Keys.ENTER + "new")
        save(browser)
        assert stored(member, api, key) == text.replace("lr=1", "lr=2" + line_ends.get(name, "\n") + "new")
    assert f"{PERSIAN}\\u200f {EMOJI}" in browser.find("group", "Value").get_attribute("textContent")


def test_v2_bytes_that_json_cannot_carry_are_not_edited(browser: Browser, member: Node, address: str) -> None:
    request(member.client_port, "PUT", "/v2/keys/latin", query={"value": b"caf\xe9"})
    browser.open(address, "keys", api="v2", key="/latin")
    browser.wait_text("it cannot be edited")
    assert not browser.find("button", "Edit").is_enabled()

    browser.click("button", "New key")
    browser.fill("textbox", "Name", "binary")
    browser.click("button", "Edit in hexadecimal")
    browser.fill("textbox", "Value in hexadecimal", "ff")
    browser.click("button", "Create")
    browser.wait_text("These bytes are not UTF-8")
    assert member.read("/binary").status == 404


@pytest.mark.parametrize("api", ["v3", "v2"])
def test_a_new_key_never_replaces_one(browser: Browser, member: Node, address: str, api: str) -> None:
    browser.open(address, "keys", api=api, prefix="/dir/")
    browser.click("button", "New key")
    assert browser.find("textbox", "Name").get_attribute("value") == "/dir/"
    browser.fill("textbox", "Name", "/dir/taken")
    browser.fill("textbox", "Value", "a+b ü\n")
    (member if api == "v2" else V3(member)).put("/dir/taken", "theirs")
    browser.click("button", "Create")
    browser.wait_text("This key exists already")
    browser.fill("textbox", "Name", "/other/free")
    save(browser, "Create")
    wait_value(browser, "a+b ü")
    browser.wait_row("Keys", Key="free")
    assert (stored(member, api, "/dir/taken"), stored(member, api, "/other/free")) == ("theirs", "a+b ü\n")


def changes(browser: Browser, revision: str) -> list[str]:
    """The lines of one revision in the history, with the signs of a patch."""
    return browser.script(
        "return [...arguments[0].querySelectorAll('.differences > *')]"
        ".map((line) => ({ DEL: '-', INS: '+' }[line.tagName] ?? ' ') + line.textContent)",
        browser.find("listitem", f"Revision {revision}"),
    )


def test_the_history_shows_differences_back_to_the_creation_or_the_compaction(
    browser: Browser, member: Node, address: str
) -> None:
    v3 = V3(member)
    v3.put("conf", "of a deleted key")
    v3.delete("conf")
    values = ["a\nb\nc\n", "a\r\nb\nc\nd", *(f'{{"lr":{n},"id":7}}' for n in range(8)), b"\0\1\2", b"\0\xff\2"]
    revisions = []
    for value in values:
        revisions.append(v3.put("conf", value)["header"]["revision"])
        v3.put("other", "x")
    browser.open(address, "keys", key="conf")
    browser.click("link", "History")
    assert changes(browser, revisions[-1]) == [" 1 equal byte", "-01", "+ff", " 1 equal byte"]
    assert changes(browser, revisions[3]) == [" {", '-  "lr": 0,', '+  "lr": 1,', '   "id": 7', " }"]
    browser.click("link", "Older changes")
    assert changes(browser, revisions[1]) == ["-a", "+a\\r", " b", " c", "+d", " The line feed at the end was removed."]
    assert changes(browser, revisions[0]) == ["+a", "+b", "+c"]
    assert "This created the key." in browser.text() and "of a deleted key" not in browser.text()

    v3.compact(int(revisions[8]) + 1)
    browser.click("link", "Newest revision")
    browser.wait_text("a compaction has removed 8 earlier versions")
    browser.click("link", f"Revision {revisions[8]}")
    wait_value(browser, '"lr": 6')


def test_the_differences_of_large_values_stay_short(browser: Browser, member: Node, address: str) -> None:
    v3, lines = V3(member), [f"{number}\n" for number in range(100_000)]
    v3.put("large", "".join(reversed(lines)))
    all_moved = v3.put("large", "".join(lines))["header"]["revision"]
    lines[10], lines[90_000] = "x\n", "y\n"
    two_lines = v3.put("large", "".join(lines))["header"]["revision"]
    browser.open(address, "keys", key="large", show="history")
    assert [line for line in changes(browser, two_lines) if line[0] != " "] == ["-10", "+x", "-90000", "+y"]
    browser.click("link", "Older changes")
    shown = changes(browser, all_moved)
    assert (len(shown), shown[-1]) == (82, " 99,960 more added lines")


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
