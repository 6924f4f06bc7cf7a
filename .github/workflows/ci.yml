# The checks of every change. Each `run` step calls make targets, so that you can repeat it on your machine. Windows has no make.
name: ci

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # The tests use Debian's packages, and need root for loop devices, network namespaces and containers.
      image: buildpack-deps:bookworm
      # In a private cgroup v2 namespace, Podman could not enable controllers for its containers.
      options: --privileged --cgroupns=host --init --volume /dev:/dev --volume /cache --volume /tmp
    env:
      XDG_CACHE_HOME: /cache
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests run earlier releases
          persist-credentials: false
      - run: make ci-machine
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: make actionlint
      - run: make check

  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 45
    container:
      image: buildpack-deps:bookworm
      options: --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make ci-machine
      - run: make test-fast smoke

  macos:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make first-steps
      - run: make test
      - run: make test-kit

  windows:
    # The job `check` and the extended workflow run the same tests under Wine.
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.14", "3.15"]
    runs-on: windows-2025
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install --require-hashes --no-deps -r requirements/dev.lock
      - run: python -m pip install --no-deps --no-build-isolation --editable .
      - run: python -m pytest tests/e2e/windows_smoke.py
      - run: python -m pytest -m "not system" tests/unit/testing

  docker:
    # The deployment tests of the job `check` use Podman.
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make image-smoke ENGINE=docker
