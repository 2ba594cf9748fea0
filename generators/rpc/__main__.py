"""Generate the RPC tables, the proto comments and the descriptors that protoc compiles to Python.

Usage: `python -m generators.rpc DESCRIPTOR_SET OUT_DIR`. The descriptor set must include imports and source
info. The command replaces it with a copy that has no RPC options.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorSet

from cloudless.rpc.proto_comments import find_comments
from generators.rpc.declarations import read_declarations, strip_options
from generators.rpc.tables import render_tables
from generators.rpc.validation import find_problems


def main(descriptor_set: Path, out_dir: Path) -> int:
    files = FileDescriptorSet.FromString(descriptor_set.read_bytes())
    declarations = read_declarations(files)
    if problems := find_problems(declarations):
        print(*problems, "hint: protos/cloudless/rpc/v1/options.proto describes the options", sep="\n", file=sys.stderr)
        return 1
    strip_options(files)
    descriptor_set.write_bytes(files.SerializeToString())
    api_files = FileDescriptorSet(file=[file for file in files.file if file.package == "cloudless.rpc.v1"])
    comments = json.dumps(find_comments(api_files), indent=0, sort_keys=True, ensure_ascii=False) + "\n"
    for name, text in {**render_tables(declarations), "rpc/v1/comments.json": comments}.items():
        path = out_dir / "cloudless" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2])))
