"""No difference between the results of a Go test and go/expected.txt goes unnoticed."""

import pytest
from go_expectations import differences, parse_entries

LISTED = """
# A comment.
fails: A reason.
    e2e/TestA/*/[tls]  no such file
may fail: Another reason.
    e2e/TestA/race
"""


def compare(results, printed="no such file", listed=LISTED):
    lines = [f"    --- {word}: TestA{name} (0.10s)" for name, word in results.items() if word]
    return differences("e2e/TestA", "\n".join([printed, *lines]), parse_entries(listed))


AS_LISTED = {"": "FAIL", "/one": "FAIL", "/one/[tls]": "FAIL", "/one/plain": "PASS", "/race": "PASS"}


@pytest.mark.parametrize("race", ["PASS", "FAIL"])
def test_listed_results_are_accepted(race):
    assert compare(AS_LISTED | {"/race": race}) == []


@pytest.mark.parametrize(
    "changes, difference",
    [
        ({"/one/plain": "FAIL"}, "e2e/TestA/one/plain fails, but is not listed"),
        ({"/one/plain": "SKIP"}, "e2e/TestA/one/plain skips, but is not listed"),
        ({"/two/[tls]": "PASS"}, "e2e/TestA/two/[tls] passes, but is listed otherwise"),
        ({"/two": "FAIL", "/two/plain": "PASS"}, "e2e/TestA/two fails, but is not listed"),
        ({"/race": None}, "e2e/TestA/race is listed, but is no innermost test"),
        ({"": None}, "e2e/TestA fails, but is not listed"),
    ],
)
def test_other_results_are_differences(changes, difference):
    assert compare(AS_LISTED | changes) == [difference]


def test_failure_for_another_reason_is_a_difference():
    assert compare(AS_LISTED, "refused") == ["e2e/TestA/one/[tls] fails without the listed output 'no such file'"]


def test_panic_after_a_listed_failure_is_a_difference():
    assert compare(AS_LISTED, "no such file\npanic: nil map") == ["e2e/TestA fails, but is not listed"]


def test_listed_test_does_not_excuse_its_subtests():
    assert len(compare({"": "FAIL", "/one": "FAIL"}, listed="fails: A reason.\n    e2e/TestA")) == 2


@pytest.mark.parametrize("text", ["  e2e/TestA", "fails:\n  e2e/TestA", "fail: Why.", "not run: Why.\n  e2e/TestA/one"])
def test_malformed_list_is_refused(text):
    with pytest.raises(ValueError):
        parse_entries(text)
