# The weekly run of the tests that are too slow for every change, and of the audit.
# `make check-extended` does the same on any Debian 12 machine.
name: extended

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  extended:
    runs-on: ubuntu-latest
    timeout-minutes: 180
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
      - run: make check-extended
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: test-times
          path: results/times/

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make audit
