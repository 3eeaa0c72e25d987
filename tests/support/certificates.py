"""A CA that `rallypoint certs` made, and the options and contexts that use it. The client root always exists."""

import pathlib
import ssl
import subprocess


class Certificates:
    def __init__(self, binary: str, directory: pathlib.Path) -> None:
        self.binary, self.directory = binary, directory
        self.ca, self.crl = str(directory / "ca.crt"), str(directory / "crl.pem")
        self.add_client("root")

    def run(self, *arguments: str) -> str:
        return subprocess.check_output([self.binary, "certs", *arguments, "--dir", str(self.directory)], text=True)

    def add_member(self, name: str) -> None:
        self.run("create", "--member", f"{name}=127.0.0.1")

    def add_client(self, name: str) -> None:
        self.run("create", "--client", name)

    def pair(self, name: str = "root") -> tuple[str, str]:
        """Returns the paths of the certificate and the key."""
        return str(self.directory / f"{name}.crt"), str(self.directory / f"{name}.key")

    def member_arguments(self, name: str) -> list[str]:
        cert, key = self.pair(name)
        common = [f"cert-file={cert}", f"key-file={key}", f"trusted-ca-file={self.ca}", "client-cert-auth"]
        others = [f"client-crl-file={self.crl}", f"peer-crl-file={self.crl}", "peer-cert-allowed-cn=rallypoint-member"]
        return [f"--{option}" for option in common + others] + [f"--peer-{option}" for option in common]

    def client_arguments(self, name: str = "root") -> list[str]:
        """Returns the options of etcdctl, curl and our command line."""
        cert, key = self.pair(name)
        return ["--cacert", self.ca, "--cert", cert, "--key", key]

    def context(self, name: str | None = "root") -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.ca)
        context.verify_flags |= ssl.VERIFY_X509_STRICT  # This is the default since Python 3.13.
        if name:
            context.load_cert_chain(*self.pair(name))
        return context
