"""Select the library versions that a remote host installs.

A host gets the tested versions, whichever Python and libraries the client has. One list serves all supported Pythons.
The uploaded copies of the client's libraries save downloads, and replace tested versions that a host cannot obtain.
"""

from __future__ import annotations

from importlib.resources import files

TESTED_PYTHONS = ("3.11", "3.12", "3.13", "3.14", "3.15")
NO_INDEX = "the host cannot use its Python package index"
"""The line that a failed installation prints before the output of its unsuccessful request to the index."""

INSTALL_LIBRARIES = rf"""
run_pip() {{ "$new/bin/python" ${{pip:--m pip}} --retries 2 --disable-pip-version-check --no-input "$@"; }}
install() {{ run_pip install --find-links . --no-compile --progress-bar off --root-user-action ignore "$@"; }}
# pip would wait for an unreachable index once for each library, so test the index with a single request.
probe_index() {{
  if [ "$like_here" = yes ]; then set -- --retries 1 --timeout 5; fi
  run_pip index versions "$@" grpcio >index.log 2>&1
}}
install_tested() {{ install "$@" --constraint tested.txt "$own$extras" >tested.log 2>&1; }}
install_untested() {{
  if [ "$like_here" = yes ] && install --no-index --no-deps --requirement client.txt; then return; fi
  if install --no-index "$own"; then return; fi
  [ "$has_index" = yes ] || return 1
  case $minor in
    {"|".join(TESTED_PYTHONS)}) install --constraint client.txt "$own" ;;  # A mirror may have only these versions.
    *) install --prefer-binary "$own$extras" ;;
  esac
}}
install_libraries() {{
  own=$(echo ./cloudless-*.whl) extras= has_index=no
  # If a user has added boto3, its version must match that of botocore.
  if [ -d "$new/lib/python$minor/site-packages/boto3" ]; then extras='[s3]'; fi
  if [ -e pip.conf ]; then export PIP_CONFIG_FILE="$PWD/pip.conf"; fi
  if install_tested --no-index; then return; fi
  reason="{NO_INDEX}"
  if probe_index; then
    if install_tested; then return; fi
    has_index=yes reason="the host could not install those from its package index"
  fi
  if install_untested >untested.log 2>&1; then
    echo "warning: some Python libraries differ from the tested versions, because $reason"
    return
  fi
  cat tested.log
  grep -F 'No space left on device' untested.log || true
  if [ "$has_index" = no ]; then echo "{NO_INDEX}"; cat index.log; fi
  exit 1
}}
""".strip()
"""The shell functions of `install.sh` that install the libraries into the environment `$new`."""


def read_tested_versions() -> str:
    """Return the pip constraints with which this release was tested."""
    return files("cloudless").joinpath("constraints.txt").read_text()
