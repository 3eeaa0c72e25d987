"""The container images, as archives in the OCI image layout. deploy/Containerfile describes the same images."""

from __future__ import annotations

import hashlib
import json
import posixpath
import re
from dataclasses import dataclass
from time import gmtime, strftime

from downloads import DEBIAN_ARCHITECTURES

from .archives import File, Folder, Link, Tree, compress, make_tar, with_folders
from .binary import Binary
from .refusal import Refusal

DEFAULT_REPOSITORY = "localhost/rallypoint"
USER = 65532
DATA = "/var/lib/rallypoint"
MEDIA_TYPE = "application/vnd.oci.image."
ETCD_NAMES = ("etcd", "etcdctl", "etcdutl")
TAG_LENGTH_MAX = 128

# server/common/config/invocation.h says what the binary does under these names.
LINKS = (
    *(f"{folder}/{name}" for folder in ("usr/local/bin", "opt/bitnami/etcd/bin") for name in ETCD_NAMES),
    *(f"opt/bitnami/scripts/etcd/{name}.sh" for name in ("entrypoint", "run", "healthcheck")),
    "bin/sh",
)
# Docker gives a new volume the owner and the mode of the image's folder. A `user:` without a group has the group 0.
# server/common/config/image_volumes.cc knows this owner and mode.
VOLUME_FOLDER = Folder(0o775, USER, group=0)
VOLUME_FOLDERS = (
    *("bitnami", "bitnami/etcd", "bitnami/etcd/data"),
    *("data", "default.etcd", "etcd", "etcd-data", "var/etcd", "var/lib/etcd"),
)

# A user's own arguments replace --image-defaults, and a user's variables take precedence over what it sets.
CONFIGURATION = {
    "Env": ["PATH=/usr/local/bin:/bin:/", "RALLYPOINT_IN_IMAGE=1"],
    "Entrypoint": ["/rallypoint"],
    "Cmd": ["--image-defaults"],
    "WorkingDir": DATA,
    "Volumes": {DATA: {}},
    "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}},
}

_WORD = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_NAME = re.compile(rf"((?:[a-zA-Z0-9.-]+(?::\d+)?/)?{_WORD}(?:/{_WORD})*)(?::(\w[\w.-]{{0,127}}))?", re.ASCII)


@dataclass(frozen=True)
class Variant:
    suffix: str  # It follows the tag, and the version in the archive's name.
    user: int  # It also owns DATA, because root without capabilities cannot write to another user's folder.


# The keys are artifacts of deploy/package. Files that were written for etcd's image rely on its user, which is root.
# Each image has its own archive, because skopeo and buildah need a further argument for an archive with two.
VARIANTS = {"image": Variant("", USER), "image-etcd": Variant("-etcd", 0)}


def split_name(name: str) -> tuple[str, str | None]:
    """Returns the repository with its registry, as containerd stores it, and the tag if there is one."""
    if not (match := _NAME.fullmatch(name)):
        raise Refusal(f"--image-name: '{name}' is not REPOSITORY[:TAG] in lower case, such as example.com/rallypoint")
    repository, tag = match.groups()
    first, slash, _ = repository.partition("/")
    if not slash:
        repository = f"docker.io/library/{repository}"
    elif first != "localhost" and not re.search("[.:]", first):
        repository = f"docker.io/{repository}"
    return repository, tag


def encode(value: object) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def blob_path(content: bytes) -> str:
    return "blobs/" + digest_of(content).replace(":", "/")


def describe(content: bytes, kind: str) -> dict[str, object]:
    return {"mediaType": MEDIA_TYPE + kind, "digest": digest_of(content), "size": len(content)}


def list_etcds_paths() -> Tree:
    """Returns the links and folders that files for etcd's image and for Bitnami's expect."""
    links = {path: Link(posixpath.relpath("/rallypoint", posixpath.dirname(f"/{path}"))) for path in LINKS}
    return {**links, **dict.fromkeys(VOLUME_FOLDERS, VOLUME_FOLDER), "tmp": Folder(0o1777)}


def make_reference(name: str, version: str, variant: Variant) -> str:
    repository, tag = split_name(name)
    tag = (tag or version) + variant.suffix
    if len(tag) > TAG_LENGTH_MAX:
        raise Refusal(f"--image-name: the tag '{tag}' has more than {TAG_LENGTH_MAX} characters; give a shorter one")
    return f"{repository}:{tag}"


def make_image(binary: Binary, name: str, variant: Variant, time: int) -> bytes:
    reference = make_reference(name, binary.version, variant)
    root: Tree = {"rallypoint": File(binary.path.read_bytes(), 0o755), DATA[1:]: Folder(0o755, variant.user)}
    files = make_tar(with_folders({**root, **list_etcds_paths()}), time)
    layer = compress(files)
    platform = {"os": "linux", "architecture": DEBIAN_ARCHITECTURES[binary.architecture]}
    created = strftime("%Y-%m-%dT%H:%M:%SZ", gmtime(time))
    labels = {"title": "Rallypoint", "version": binary.version, "revision": binary.build.get("commit", "unknown")}
    labels = {f"org.opencontainers.image.{key}": value for key, value in labels.items()}
    configuration = encode(
        {
            **platform,
            "created": created,
            "config": {**CONFIGURATION, "User": f"{variant.user}:{variant.user}", "Labels": labels},
            "rootfs": {"type": "layers", "diff_ids": [digest_of(files)]},
            "history": [{"created": created, "created_by": "deploy/package"}],
        }
    )
    manifest = encode(
        {
            "schemaVersion": 2,
            "mediaType": MEDIA_TYPE + "manifest.v1+json",
            "config": describe(configuration, "config.v1+json"),
            "layers": [describe(layer, "layer.v1.tar+gzip")],
        }
    )
    names = {"io.containerd.image.name": reference, "org.opencontainers.image.ref.name": reference}
    entry = {**describe(manifest, "manifest.v1+json"), "platform": platform, "annotations": names}
    layout = {
        "oci-layout": encode({"imageLayoutVersion": "1.0.0"}),
        "index.json": encode({"schemaVersion": 2, "mediaType": MEDIA_TYPE + "index.v1+json", "manifests": [entry]}),
        # `docker load` reads this file, unless Docker keeps its images in containerd.
        "manifest.json": encode(
            [{"Config": blob_path(configuration), "RepoTags": [reference], "Layers": [blob_path(layer)]}]
        ),
        **{blob_path(blob): blob for blob in (layer, configuration, manifest)},
    }
    return make_tar(with_folders({path: File(content) for path, content in layout.items()}), time)
