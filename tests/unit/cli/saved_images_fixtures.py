"""The setup that `test_saved_images` shares with other test modules."""

import gzip
import hashlib
import io
import json
import tarfile


def save(*architectures, built_at="now", pack=lambda layer: gzip.compress(layer, mtime=0), annotations=None):
    """Return an archive of these platforms, an attestation, and a platform that is only named."""
    files = {}

    def add(content):
        content = content if isinstance(content, bytes) else json.dumps(content).encode()
        files[f"blobs/sha256/{hashlib.sha256(content).hexdigest()}"] = content
        return {"digest": f"sha256:{hashlib.sha256(content).hexdigest()}"}

    def describe(architecture, layer):
        rootfs = {"diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
        return {"config": add({"architecture": architecture, "rootfs": rootfs}), "layers": [add(pack(layer))]}

    images = [*(describe(one, one.encode()) for one in architectures), describe("unknown", built_at.encode())]
    top = add({"manifests": [*map(add, images), {"digest": f"sha256:{'0' * 64}"}]})
    config, layer = (f"blobs/sha256/{one['digest'][7:]}" for one in (images[0]["config"], *images[0]["layers"]))
    files["index.json"] = json.dumps({"manifests": [top | {"annotations": annotations}]}).encode()
    files["manifest.json"] = json.dumps([{"Config": config, "RepoTags": None, "Layers": [layer]}]).encode()
    written = io.BytesIO()
    with tarfile.open(fileobj=written, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return written.getvalue()
