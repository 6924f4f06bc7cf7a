# Builds the files of a release from its tag, and keeps them as artifacts of the run. It publishes nothing: see docs/publishing.md.
name: release

on:
  workflow_dispatch:
    inputs:
      record:
        description: The text of results/full-run.json, which `make test-all` wrote for this source
        required: true

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  release:
    needs: ci
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tags, and the last release for the upgrade tests
          persist-credentials: false
      - uses: azure/setup-helm@v5
      - run: make audit
      - run: make release ARGS=--engine=docker
        env:
          FULL_RUN_RECORD: ${{ inputs.record }}
      - uses: actions/upload-artifact@v6
        with:
          name: release-${{ matrix.runner }}
          path: dist/
          if-no-files-found: error
