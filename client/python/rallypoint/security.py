"""Certificates, passwords and tokens: from arguments, from the environment, or from files."""

from __future__ import annotations

import dataclasses
import os
import re
import warnings
from collections.abc import Mapping
from typing import Any, Union

from .conf import parse_switch
from .errors import InvalidArgument

Path = Union[str, "os.PathLike[str]"]

# A setting `name` has the environment variable RALLYPOINT_NAME. The first five follow the fields of Tls.
TLS_SETTINGS = ("cacert", "cert", "key", "server_name", "insecure_skip_tls_verify")
LOGIN_SETTINGS = ("user", "password", "password_file", "token")
_PASSWORD_BYTES_MAX = 4096
# These follow the members' rules for password files, in raft/base/saved_text.cc.
_SPACES = " \t\u00a0\u200b\ufeff"
_COMMENT = re.compile(r"(#|//|;)(.*[ \t].*|[-#/;=]*)")


def _read(what: str, path: Path, size: int) -> bytes:
    if "-----BEGIN" in str(path):
        raise InvalidArgument(f"{what}: give the path of a file, not its content")
    try:
        with open(os.path.expanduser(path), "rb") as file:
            return file.read(size)
    except OSError as error:
        raise InvalidArgument(f"{what}: cannot read {os.fspath(path)}: {error.strerror}") from None


@dataclasses.dataclass(frozen=True)
class EtcdClientCredentials:
    """The name and password of a user. The client logs in and renews its token by itself."""

    username: str
    password: str = dataclasses.field(repr=False)

    @classmethod
    def from_file(cls, username: str, password_file: Path) -> EtcdClientCredentials:
        """Reads the password from a file with one line, apart from blank lines and comments such as `# text`."""
        content = _read("password_file", password_file, _PASSWORD_BYTES_MAX + 1)
        encoding = "utf-16" if content[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig"
        password = content.decode(encoding, "replace").rstrip("\r\n")
        subject = f"password_file: {os.fspath(password_file)}"
        if "\n" in password:
            lines = (line.strip(_SPACES) for line in re.split("[\r\n]", password))
            password = "\n".join(line for line in lines if line and not _COMMENT.fullmatch(line))
        if not password or "\n" in password or "\ufffd" in password or len(content) > _PASSWORD_BYTES_MAX:
            raise InvalidArgument(f"{subject} must have one line of UTF-8 text")
        # A user may have such a password, so the spaces must stay.
        if password != password.strip(_SPACES):
            warnings.warn(f"{subject} has spaces around the password; remove them if the login fails", stacklevel=2)
        return cls(username, password)


@dataclasses.dataclass(frozen=True)
class Tls:
    """TLS for all endpoints that do not begin with http://. The files are in PEM format.

    ca_cert: the CAs that may sign a member's certificate. The default is the system's CAs.
    cert, key: the client's certificate and its private key. `key` is not needed if `cert` contains both.
    server_name: the name that a member's certificate must have. The default is the endpoint's host.
    insecure_skip_verify: accepts any certificate, so anyone on the path can pose as a member.
    """

    ca_cert: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    server_name: str = ""
    insecure_skip_verify: bool = False

    def __post_init__(self) -> None:
        if self.key and not self.cert:
            raise InvalidArgument("a private key is given without its certificate; set cert too")
        for name in ("ca_cert", "cert", "key"):
            if path := getattr(self, name):
                _read(name, path, 0)
                # Child processes may have another working directory.
                object.__setattr__(self, name, os.path.abspath(os.path.expanduser(path)))


def variable_of(setting: str) -> str:
    return "RALLYPOINT_" + setting.upper()


def environment_settings() -> dict[str, str]:
    """A secret that was made from a file often ends in a newline, which is dropped."""
    found = {name: os.environ.get(variable_of(name), "").rstrip("\r\n") for name in TLS_SETTINGS + LOGIN_SETTINGS}
    return {name: value for name, value in found.items() if value}


def _tls_of(settings: Mapping[str, str]) -> Tls | None:
    ca_cert, cert, key, server_name, skip = map(settings.get, TLS_SETTINGS)
    tls = Tls(ca_cert, cert, key, server_name or "", parse_switch(variable_of(TLS_SETTINGS[-1]), skip or "false"))
    return None if tls == Tls() else tls


def _credentials_of(settings: Mapping[str, str]) -> EtcdClientCredentials | None:
    user, password, file = settings.get("user", ""), settings.get("password"), settings.get("password_file")
    if not user:
        if password or file:
            raise InvalidArgument("a password is given without a user; set RALLYPOINT_USER")
        return None
    if file:
        return EtcdClientCredentials.from_file(user, file)
    if not password:
        user, _, password = user.partition(":")
    if not password:
        raise InvalidArgument(f"user {user} has no password; set RALLYPOINT_PASSWORD_FILE or RALLYPOINT_PASSWORD")
    return EtcdClientCredentials(user, password)


@dataclasses.dataclass(frozen=True)
class Security:
    """All that a channel needs to secure its connection and to log in."""

    tls: Tls | None = None
    credentials: EtcdClientCredentials | None = None
    token: str | None = dataclasses.field(default=None, repr=False)
    run: str = ""  # The channel exchanges its login for a token that is valid only for this run.

    @property
    def names_user(self) -> bool:
        return bool(self.credentials or self.token or (self.tls and self.tls.cert))

    def completed(self, settings: Mapping[str, str]) -> Security:
        """Takes what is missing from `settings`. A client that has a user, token or certificate stays that user."""
        if self.names_user:
            return dataclasses.replace(self, tls=self.tls or _tls_of(settings))
        credentials = _credentials_of(settings)
        return Security(self.tls or _tls_of(settings), credentials, None if credentials else settings.get("token"))

    def urls(self, endpoints: list[str]) -> list[str]:
        """Adds https:// where it applies. Tls() alone has no field from which the library could tell that."""
        return [f"https://{endpoint}" if self.tls and "://" not in endpoint else endpoint for endpoint in endpoints]

    def channel_options(self) -> dict[str, Any]:
        """Returns the options for rp_open."""
        options: dict[str, Any] = {"token": self.token, "run": self.run}
        if self.credentials:
            options.update(user=self.credentials.username, password=self.credentials.password)
        if tls := self.tls:
            options.update(ca_file=tls.ca_cert, cert_file=tls.cert, key_file=tls.key or tls.cert)
            options.update(server_name=tls.server_name, insecure_skip_verify=tls.insecure_skip_verify)
        return {name: value for name, value in options.items() if value}
