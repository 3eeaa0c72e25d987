"""What a member serves to browsers: the files of the console, and only the pages and names that it trusts."""

import gzip
from typing import Any

from auth_clients import Http, basic

PUT = {"key": "aw==", "value": "dg=="}
BROWSER = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"


def ask(port: int, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, Any, bytes]:
    response = Http(port).start(method, path, body, **{k.replace("_", "-"): v for k, v in headers.items()})
    return response.status, response.headers, response.read()


def test_a_foreign_page_can_neither_write_nor_read(make_cluster: Any) -> None:
    for origins in ((), ("--cors=none",), ("--cors=https://ops.example/",)):
        port = make_cluster(1, *origins).nodes[0].client_port
        for method, path in [("POST", "/v3/kv/put"), ("PUT", "/v2/keys/k?value=v"), ("GET", "/v2/keys")]:
            status, _, text = ask(port, method, path, PUT, Origin="http://hostile.example", Content_Type="text/plain")
            assert status == 403 and b"option cors" in text
        rebound = f"hostile.example:{port}"
        assert ask(port, "POST", "/v3/kv/put", PUT, Origin=f"http://{rebound}", Host=rebound)[0] == 421
        assert ask(port, "GET", "/v2/keys", Host=rebound)[0] == 421
        assert "kvs" not in Http(port).call("KV/Range", {"key": PUT["key"]})
        assert ask(port, "GET", "/v2/keys/k")[0] == 404
        assert ask(port, "POST", "/v3/kv/put", PUT, Origin=f"http://127.0.0.1:{port}")[0] == 200
        listed = ask(port, "POST", "/v3/kv/put", PUT, Origin="https://ops.example")[0]
        assert listed == (200 if "ops.example" in str(origins) else 403)


def test_only_listed_names_are_served(make_cluster: Any) -> None:
    port = make_cluster(1, "--host-whitelist=store.example").nodes[0].client_port
    status, _, text = ask(port, "GET", "/v2/keys", Host=f"hostile.example:{port}")
    assert status == 421 and b"host-whitelist" in text
    for host in ("store.example", "127.0.0.1", "localhost"):
        assert ask(port, "GET", "/v2/keys", Host=f"{host}:{port}")[0] == 200


def test_the_console_needs_no_login_and_its_origin_may_use_a_password(make_cluster: Any) -> None:
    port = make_cluster(1, "--bcrypt-cost=4").nodes[0].client_port
    root = Http(port, basic("root", "secret"))
    assert root.request("PUT", "/v2/auth/users/root", {"user": "root", "password": "secret"}).status == 201
    assert root.request("PUT", "/v2/auth/enable").status == 200
    assert root.request("POST", "/v3/kv/put", PUT, Origin=f"http://127.0.0.1:{port}").status == 200
    for path in ("/", "/console"):
        status, headers, _ = ask(port, "GET", path, Accept=BROWSER)
        assert (status, headers["Location"]) == (302, "console/")
    assert ask(port, "GET", "/")[0] == 401
    assert b"this member" in root.request("GET", "/").body
    assert ask(port, "GET", "/console/")[0] == 200


def test_the_files_of_the_console_are_small_guarded_and_cached(make_cluster: Any) -> None:
    port = make_cluster(1).nodes[0].client_port
    total = 0
    for name in ("", "console.js", "console.css", "icon.svg", "licenses.txt"):
        path = "/console/" + name
        status, headers, packed = ask(port, "GET", path, Accept_Encoding="br, gzip;q=0.5")
        assert (status, headers["Content-Encoding"]) == (200, "gzip")
        assert headers["Content-Security-Policy"].startswith("default-src 'none'; script-src 'self';")
        assert (headers["X-Content-Type-Options"], headers["Referrer-Policy"]) == ("nosniff", "no-referrer")
        for refusal in ("identity", "gzip;q=0.0, br;q=1"):
            assert ask(port, "GET", path, Accept_Encoding=refusal)[2] == gzip.decompress(packed)
        assert ask(port, "GET", path, If_None_Match=headers["ETag"])[::2] == (304, b"")
        assert ask(port, "GET", path, If_None_Match='W/"0"')[0] == 200
        total += len(packed)
    assert total < 150_000
    assert ask(port, "GET", "/console/../metrics")[0] == 404
    assert ask(port, "POST", "/console/")[0] == 405
