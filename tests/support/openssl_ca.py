"""Signs certificates with the program openssl."""

import pathlib
import subprocess

CA_CONFIG = """
[ca]
default_ca = ca
database = index
new_certs_dir = .
rand_serial = yes
default_md = sha256
default_days = 1
copy_extensions = copy
policy = policy
[policy]
commonName = supplied
"""
NEW_KEY = "-nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"


def openssl(directory: pathlib.Path, arguments: str) -> None:
    subprocess.run(["openssl", *arguments.split()], cwd=directory, check=True)


def sign(directory: pathlib.Path, name: str, options: str = "", extension: str = "", ca: str = "ca") -> None:
    """Makes a certificate of a kind that `rallypoint certs` does not."""
    (directory / "config").write_text(CA_CONFIG)
    (directory / "index").write_text("")
    extension = extension or "subjectAltName=IP:127.0.0.1"
    openssl(directory, f"req -new {NEW_KEY} -subj /CN={name} -addext {extension} -keyout {name}.key -out request")
    openssl(
        directory, f"ca -batch -config config -cert {ca}.crt -keyfile {ca}.key -in request -out {name}.crt {options}"
    )
