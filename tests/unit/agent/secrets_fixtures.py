"""The setup that `test_secrets` shares with other test modules."""


def bytes_below(folder):
    return b"".join(path.read_bytes() for path in folder.rglob("*") if path.is_file())
