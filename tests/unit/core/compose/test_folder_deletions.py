"""A deployment deletes a file from a writable folder unasked only if Git or a build can produce it again."""

from pathlib import PurePosixPath

import pytest

from cloudless.core.artifacts.file_index import Entry, EntryKind
from cloudless.core.compose.safeguards.folder_deletions import list_irreplaceable
from cloudless.core.volumes.folder_safeguards import predict_deletions

PHOTOS = [f"uploads/{number}.jpg" for number in range(1000)]


def build_index(paths):
    directories = sorted({".", *(str(parent) for path in paths for parent in PurePosixPath(path).parents)})
    files = (Entry(path=path, kind=EntryKind.FILE, sha256="0" * 64) for path in paths)
    return (*(Entry(path=path, kind=EntryKind.DIRECTORY) for path in directories), *files)


def predict(before, after, tracked=(), is_pipeline=False):
    deployed, new = build_index(before), build_index(after)
    deleted = predict_deletions(deployed, new, lambda path: False)
    return deleted, list_irreplaceable(deleted, deployed, new, tracked=tracked, is_pipeline=is_pipeline)


@pytest.mark.parametrize(("count", "kept"), [(1000, 500), (4, 0), (1000, 999)])
def test_the_uploads_that_a_stale_checkout_lacks_are_irreplaceable(count, kept):
    local = [*PHOTOS[:kept], "uploads/test.jpg", "app.new.js"]
    _, irreplaceable = predict([*PHOTOS[:count], "app.old.js"], local)
    assert irreplaceable == PHOTOS[kept:count]


def test_a_tracked_file_is_replaceable():
    assert predict(["a.php", "b.php", "c.jpg"], ["a.php"], tracked={"b.php"}) == (["b.php", "c.jpg"], ["c.jpg"])


def test_a_pipeline_may_delete_whatever_it_has_uploaded():
    assert predict(["index.html", "logo.1.png"], ["index.html"], is_pipeline=True) == (["logo.1.png"], [])


def test_a_pipeline_does_not_empty_a_folder():
    assert predict(["index.html", "js/app.js"], [], is_pipeline=True)[1] == ["index.html", "js/app.js"]


@pytest.mark.parametrize(
    ("old", "new", "is_replaced"),
    [
        ("logo.62b7e5a0.svg", "logo.11c0ffee.svg", True),
        ("logo.62b7e5a0.svg", "icon.11c0ffee.svg", False),
        ("orders.20270105.csv", "orders.20270106.csv", False),
        ("avatar-62b7e5a0.jpg", "avatar-11c0ffee.jpg", False),
    ],
)
def test_a_directory_without_scripts_may_contain_build_output(old, new, is_replaced):
    irreplaceable = predict([f"media/{old}"], [f"media/{new}"])[1]
    assert irreplaceable == ([] if is_replaced else [f"media/{old}"])


@pytest.mark.parametrize("pattern", ["assets/{name}.{build}.js", "static/{build}/{name}.css"])
def test_all_rebuilt_assets_are_deleted_without_a_question(pattern):
    old, new = ([pattern.format(name=name, build=build) for name in "abcdefgh"] for build in ("f00", "ba7"))
    assert predict(old, new) == (old, [])


def test_another_file_beside_rebuilt_scripts_needs_a_successor():
    old, new = ([f"app.{build}.js", f"app.{build}.js.gz", f"logo-{build}.svg"] for build in ("f00", "ba7"))
    assert predict([*old, "invoice-17.pdf"], new)[1] == ["invoice-17.pdf"]


def test_a_script_without_a_replacement_is_irreplaceable():
    before = ["plugins/shop/cart.js", "plugins/index.php", "theme/old.js"]
    assert predict(before, ["plugins/index.php", "theme/new.js"])[1] == ["plugins/shop/cart.js"]
