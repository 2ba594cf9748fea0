name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        # A push or a pull request gets a normal run. The daily run and a manual run execute all tests.
        options: >-
          ${{ fromJSON(contains(fromJSON('["push", "pull_request"]'), github.event_name)
          && '[""]'
          || '["--full --part 1/4", "--full --part 2/4", "--full --part 3/4", "--full --part 4/4"]') }}
    container:
      image: debian:12
      # The system tests create namespaces, mounts and a Docker engine. The engine keeps its data in /tmp, which must not
      # be on the container's overlay file system.
      options: --privileged --init --cgroupns=host --volume /sys/fs/cgroup:/sys/fs/cgroup --volume /tmp
    steps:
      - name: Install the prerequisites of the checkout
        run: |
          apt-get update
          apt-get install -y --no-install-recommends bzip2 ca-certificates git
          git config --system --add safe.directory '*'
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The compatibility tests and the selection of system tests need the history.
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: .ci/run ${{ matrix.options }}

  dependency-audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # These are the versions that servers install.
      - run: pipx run pip-audit --strict --no-deps --disable-pip --requirement cloudless/constraints.txt

  macos-client:
    runs-on: macos-15
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: python -m pip install --editable '.[dev]'
      # --confcutdir skips the fixtures for servers, which require Linux.
      - run: python -m pytest --confcutdir=tests/unit tests/unit/cli/macos
