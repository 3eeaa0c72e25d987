"""The console's schemas agree with the protos. These tests need neither a browser nor a member."""

import pytest
from cluster import REPOSITORY
from console_schemas import Comparison

WEB = REPOSITORY / "server/clients/console/web"


@pytest.fixture
def sources() -> dict[str, str]:
    return {str(path.relative_to(WEB)): path.read_text() for path in WEB.rglob("*.ts*")}


def test_the_schemas_agree_with_the_protos(sources: dict[str, str]) -> None:
    differences = Comparison(sources).differences
    assert not differences, "\n".join(sorted(differences))


def answer(fields: str) -> str:
    return f'call("/v3/kv/range", {{}}, message({{ {fields} }}));'


def role(values: str) -> str:
    member = f"message({{ role: oneOf({values}) }})"
    return f'call("/rallypoint/v1/inspect/cluster", {{}}, message({{ members: list({member}) }}));'


def request(fields: str) -> str:
    return f'function read(request: {{ {fields} }}) {{ return call("/v3/kv/range", request, message({{}})); }}'


@pytest.mark.parametrize(
    ("source", "difference"),
    [
        (answer("cuont: number"), "RangeResponse has no field cuont"),
        (answer("kvs: list(message({ vaule: bytes }))"), "KeyValue has no field vaule"),
        (answer("count: flag"), "RangeResponse.count is int64, but the console has flag"),
        (answer("count: list(number)"), "RangeResponse.count is int64, but the console has list(number)"),
        (answer("kvs: message({})"), "RangeResponse.kvs is repeated message"),
        (answer("count: optional(number)"), "RangeResponse.count is not optional"),
        (answer("count: ownDecoder"), "but the console has ownDecoder"),
        (role('"ROLE_UNSPECIFIED", "LAEDER"'), "has no value LAEDER"),
        (role('"ROLE_UNSPECIFIED", "LEADER"'), "the console lacks the value FOLLOWER"),
        (role('"LEADER", "ROLE_UNSPECIFIED"'), "ROLE_UNSPECIFIED, which must come first"),
        (request("limti?: number"), "RangeRequest has no field limti"),
        (request("limit: boolean"), "RangeRequest.limit is int64, but the console has boolean"),
        ('call("/v3/kv/range", { kye: "" }, message({}));', "RangeRequest has no field kye"),
        ('call("/v3/kv/rnage", {}, message({}));', "the gateway has no path"),
        ('const isOver = state === "JOB_CANCELED";', "has no value JOB_CANCELED"),
        ("const unused = message({ count: number });", "compared with no proto"),
    ],
)
def test_a_mistake_is_found(sources: dict[str, str], source: str, difference: str) -> None:
    differences = Comparison({**sources, "api/new.ts": source}).differences
    assert any(found.startswith("api/new.ts:1: ") and difference in found for found in differences), differences
