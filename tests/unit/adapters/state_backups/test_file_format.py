"""A backup's file gives back exactly what was put in, or says why not: for every damage, and for every other key."""

from __future__ import annotations

import functools
import hashlib
import io
import json
import os
import random
import tempfile
from pathlib import Path

import pytest

from cloudless.adapters.state_backups import encryption, file_format
from cloudless.adapters.state_backups.encryption import normalize_secret
from cloudless.adapters.state_backups.file_format import check_file, extract, read_header, read_parts, write_backup
from cloudless.adapters.state_backups.identity_files import FilePart, collect_parts, install_part
from cloudless.core.backups.state import IDENTITY, STATE, parse_manifest
from cloudless.errors import CorruptBackup, DataDirInUse, InvalidSpec, WrongKey
from tests.unit.adapters.state_backups.file_format_fixtures import CONTENTS, SECRET, manifest_of, pieces_of


@pytest.fixture(autouse=True)
def cheap_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Guessing may be cheap here; the cost that a real key has is looked at by a test of its own."""
    monkeypatch.setattr(encryption, "_SCRYPT_N", 16)


@pytest.fixture(params=[None, SECRET], ids=["plain", "encrypted"])
def secret(request: pytest.FixtureRequest) -> bytes | None:
    key: bytes | None = request.param
    return key


@functools.cache
def written(secret: bytes | None) -> bytes:
    """Return a backup's bytes. Compressing takes longer than most that is asked of them."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "one.backup"
        write_backup(path, manifest_of(CONTENTS), pieces_of(CONTENTS), secret)
        return path.read_bytes()


@pytest.fixture
def backup(tmp_path: Path, secret: bytes | None) -> Path:
    path = tmp_path / "one.backup"
    path.write_bytes(written(secret))
    return path


def test_what_was_put_in_comes_out(tmp_path: Path, secret: bytes | None) -> None:
    backup = tmp_path / "one.backup"
    write_backup(backup, manifest_of(CONTENTS), pieces_of(CONTENTS), secret)
    manifest, parts = extract(backup, secret, tmp_path)
    assert manifest == manifest_of(CONTENTS)
    assert {name: path.read_bytes() for name, path in parts.items()} == CONTENTS
    assert {path.stat().st_mode & 0o777 for path in (backup, *parts.values())} == {0o600}


def test_the_manifest_is_read_without_the_key(backup: Path, secret: bytes | None) -> None:
    with backup.open("rb") as file:
        header = read_header(file)
    assert header.manifest == manifest_of(CONTENTS)
    assert header.sealing.encrypted is (secret is not None)


def test_it_is_smaller_than_its_content(backup: Path) -> None:
    assert backup.stat().st_size < 0.8 * sum(map(len, CONTENTS.values()))


@pytest.mark.parametrize("damage", range(60))
def test_any_flipped_bit_is_noticed(tmp_path: Path, backup: Path, secret: bytes | None, damage: int) -> None:
    content = bytearray(backup.read_bytes())
    place = random.Random(damage).randrange(len(content)) if damage > 20 else damage * 16
    content[place] ^= 1 << damage % 8
    backup.write_bytes(content)
    with pytest.raises(CorruptBackup):
        extract(backup, secret, tmp_path)
    assert [path for path in tmp_path.iterdir() if path != backup] == []


@pytest.mark.parametrize("left", [0, 1, 8, 11, 12, 300, 2_000, -40, -17, -5, -1])
def test_any_truncation_is_noticed(backup: Path, secret: bytes | None, left: int) -> None:
    backup.write_bytes(backup.read_bytes()[:left])
    with pytest.raises(CorruptBackup):
        check_file(backup, secret)


def test_bytes_after_the_end_are_noticed(backup: Path, secret: bytes | None) -> None:
    backup.write_bytes(backup.read_bytes() + b"\0")
    with pytest.raises(CorruptBackup, match="unexpected data after the end"):
        check_file(backup, secret)


def test_chunks_cannot_change_places_or_be_left_out(tmp_path: Path) -> None:
    path = tmp_path / "one.backup"
    noise = {STATE: random.Random(2).randbytes(1_000_000)}
    write_backup(path, manifest_of(noise), pieces_of(noise), SECRET)
    content = path.read_bytes()
    begin = 12 + int.from_bytes(content[8:12], "big") + 32
    length = 4 + int.from_bytes(content[begin : begin + 4], "big")
    first, second, rest = (
        content[begin : begin + length],
        content[begin + length : begin + 2 * length],
        begin + 2 * length,
    )
    for changed in (second + first + content[rest:], second + content[rest:], first + first + content[rest:]):
        path.write_bytes(content[:begin] + changed)
        with pytest.raises(CorruptBackup):
            check_file(path, SECRET)


def test_a_changed_manifest_with_a_new_checksum_opens_nothing(tmp_path: Path) -> None:
    path = tmp_path / "one.backup"
    write_backup(path, manifest_of(CONTENTS), pieces_of(CONTENTS), SECRET)
    content = path.read_bytes()
    end = 12 + int.from_bytes(content[8:12], "big")
    head = content[:end].replace(b'"revision": 7', b'"revision": 9')
    assert head != content[:end]
    path.write_bytes(head + hashlib.sha256(head).digest() + content[end + 32 :])
    with pytest.raises(CorruptBackup):
        check_file(path, SECRET)


@pytest.mark.parametrize("given", [None, b"another passphrase"])
def test_a_wrong_key_is_distinguished_from_corruption(tmp_path: Path, given: bytes | None) -> None:
    path = tmp_path / "one.backup"
    write_backup(path, manifest_of(CONTENTS), pieces_of(CONTENTS), SECRET)
    with pytest.raises(WrongKey):
        check_file(path, given)


def test_two_backups_of_the_same_share_no_bytes_of_content(tmp_path: Path) -> None:
    made = []
    for name in ("a", "b"):
        path = tmp_path / name
        write_backup(path, manifest_of(CONTENTS), pieces_of(CONTENTS), SECRET)
        made.append(path.read_bytes()[-200:])
    assert made[0] != made[1]


def test_content_that_is_not_what_the_manifest_says_is_never_written(tmp_path: Path) -> None:
    path = tmp_path / "one.backup"
    for wrong in ([b"other"], [b"".join(CONTENTS.values()), b"more"], []):
        with pytest.raises(CorruptBackup):
            write_backup(path, manifest_of(CONTENTS), wrong, None)
    assert list(tmp_path.iterdir()) == []


def test_a_bomb_is_not_unpacked(tmp_path: Path) -> None:
    """A file with more data than its manifest specifies is read in chunks and rejected at the excess data."""
    path, large = tmp_path / "bomb", {STATE: bytes(50_000_000)}
    write_backup(path, manifest_of(large), pieces_of(large, 1_000_000), None)
    assert path.stat().st_size < 400_000
    with path.open("rb") as file:
        header = read_header(file)
        small = file_format.Header(manifest_of({STATE: b"x"}), header.sealing, header.sha256)
        with pytest.raises(CorruptBackup, match="more data than"):
            for _ in read_parts(file, small, None):
                pass


@pytest.mark.parametrize("text", [b"", b"hello", b"SQLite format 3\0" * 10, bytes(100)])
def test_a_strange_file_is_called_so(text: bytes) -> None:
    with pytest.raises(CorruptBackup, match="not a cloudless backup"):
        read_header(io.BytesIO(text))


def test_short_secrets_are_refused_and_newlines_forgiven() -> None:
    assert normalize_secret(SECRET + b"\n") == SECRET
    with pytest.raises(InvalidSpec, match="12 characters"):
        normalize_secret(b"short\n")


TEXT = "ein Schlüssel für Tests"


@pytest.mark.parametrize(
    "saved",
    [
        f"{TEXT} \r\n\n".encode(),
        f"{TEXT}\n".encode("utf-8-sig"),
        f"{TEXT}\r\n".encode("utf-16"),
        b"\xfe\xff" + f"{TEXT}\n".encode("utf-16-be"),
        f"{TEXT}\n".encode("utf-16-le"),
        f"{TEXT}\t".encode("utf-16-be"),
    ],
    ids=["blanks", "utf-8 with a mark", "utf-16", "utf-16 big endian", "utf-16 without a mark", "the other without"],
)
def test_a_key_is_the_same_however_an_editor_saved_it(tmp_path: Path, saved: bytes) -> None:
    path = tmp_path / "one.backup"
    for written, read in ((saved, TEXT.encode()), (TEXT.encode(), saved)):
        write_backup(path, manifest_of(CONTENTS), pieces_of(CONTENTS), written)
        check_file(path, read)


@pytest.mark.parametrize("file", [b"a passphrase \n", b"\xef\xbb\xbfa passphrase", "a passphrase\n".encode("utf-16")])
def test_a_backup_of_0_1_opens_with_the_key_file_that_it_was_made_with(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, file: bytes
) -> None:
    path = tmp_path / "one.backup"
    with monkeypatch.context() as then:
        then.setattr(encryption, "normalize_secret", lambda raw: raw.strip(b"\r\n"))
        write_backup(path, manifest_of(CONTENTS), pieces_of(CONTENTS), file)
    check_file(path, file)


def test_random_bytes_are_a_key_too() -> None:
    for seed in range(200):
        key = b"\xff\xfe" * (seed % 2) + random.Random(seed).randbytes(32)
        assert len(normalize_secret(key)) >= 24


def test_a_key_costs_32_mib_to_guess(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()
    made, _ = encryption.generate_encryption(SECRET)
    assert 128 * made.n * made.r == 32 << 20
    assert encryption.parse_encryption(made.to_document()) == made


@pytest.mark.parametrize("change", [{"n": 1 << 30}, {"r": 1 << 20}, {"name": "none"}, {"salt": ""}, {"n": "x"}])
def test_a_header_cannot_ask_for_what_would_exhaust_the_reader(change: dict[str, object]) -> None:
    document = encryption.generate_encryption(SECRET)[0].to_document()
    with pytest.raises(CorruptBackup):
        encryption.parse_encryption({**document, "kdf": {**document["kdf"], **change}})


def test_a_newer_format_is_rejected_with_a_hint() -> None:
    document = manifest_of(CONTENTS).to_document() | {"format": 2}
    with pytest.raises(InvalidSpec, match="newer"):
        parse_manifest(document)


@pytest.mark.parametrize("field", ["cluster_id", "revision", "parts", "members", "proven", "state_digest"])
def test_a_manifest_without_a_field_names_it(field: str) -> None:
    document = manifest_of(CONTENTS).to_document()
    del document[field]
    with pytest.raises(InvalidSpec, match=field):
        parse_manifest(document)


def test_files_of_a_part_come_back_as_they_were(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    old.mkdir()
    (old / "cluster.key").write_bytes(b"\0secret\xff")
    (old / "cluster.key").chmod(0o600)
    (old / "node.key").write_bytes(b"stays where it is")
    assert collect_parts(tmp_path / "nowhere") == {}
    parts = collect_parts(old)
    for _ in range(2):
        assert install_part(new, IDENTITY, parts[IDENTITY]) == ["cluster.key"]
    assert (new / "cluster.key").read_bytes() == b"\0secret\xff"
    assert (new / "cluster.key").stat().st_mode & 0o777 == 0o600
    (new / "cluster.key").write_bytes(b"of another cluster")
    with pytest.raises(DataDirInUse):
        install_part(new, IDENTITY, parts[IDENTITY])
    assert (new / "cluster.key").read_bytes() == b"of another cluster"


def test_half_a_key_is_never_left_to_be_taken_for_another_clusters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(handle: int) -> None:
        raise OSError("No space left on device")

    content = json.dumps({"files": {"cluster.key": {"mode": 0o600, "content": "eA=="}}}).encode()
    monkeypatch.setattr(os, "fsync", refuse)
    with pytest.raises(OSError, match="No space"):
        install_part(tmp_path, IDENTITY, content)
    assert not (tmp_path / "cluster.key").exists()


def test_a_part_writes_no_file_it_was_not_made_for(tmp_path: Path) -> None:
    kinds = (FilePart(name=IDENTITY, files=("cluster.key",)),)
    entry = {"mode": 0o600, "content": "eA=="}
    outside = json.dumps({"files": {"../escaped": entry, "cluster.key": entry}}).encode()
    assert install_part(tmp_path, IDENTITY, outside, kinds) == ["cluster.key"]
    with pytest.raises(CorruptBackup):
        install_part(tmp_path, IDENTITY, b'{"files": {"cluster.key": 3}}', kinds)
