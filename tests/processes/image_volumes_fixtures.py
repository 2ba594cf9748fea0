"""The setup that `test_image_volumes` shares with other test modules."""

import io
import tarfile

from cloudless.core.model import Volume
from tests.docker_engine import image_layer

IMAGE = "cloudless-test/declares-volume:1"
PATH = "/var/lib/db/data"
PARENT = Volume(name="data", mount_path="/var/lib/db", persistent=True)
SUBDIRECTORY = "%2Fvar%2Flib%2Fdb%2Fdata"


def import_image(client, declared=PATH, files=()):
    """Create IMAGE, or move its tag to a new image."""
    layer = io.BytesIO(image_layer())
    with tarfile.open(fileobj=layer, mode="a") as archive:
        directory = tarfile.TarInfo(PATH.lstrip("/"))
        directory.type, directory.mode, directory.uid, directory.gid = tarfile.DIRTYPE, 0o750, 999, 999
        archive.addfile(directory)
        for name, kind, target in (("run", tarfile.DIRTYPE, ""), ("var/run", tarfile.SYMTYPE, "/run")):
            member = tarfile.TarInfo(name)
            member.type, member.mode, member.linkname = kind, 0o755, target
            archive.addfile(member)
        for name in files:
            archive.addfile(tarfile.TarInfo(f"{directory.name}/{name}"))
    repository, _, tag = IMAGE.rpartition(":")
    client.import_image_from_data(layer.getvalue(), repository=repository, tag=tag, changes=[f"VOLUME {declared}"])
