# Runs the same scripts as a developer does: see CONTRIBUTING.md.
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
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false # .ci/run has its own cache directory
      - run: .ci/run

  test-all:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests build an earlier release
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      - name: Unpack Debian's kernel for the emulated machine
        run: docker run --rm -v "$PWD/.ci:/ci:ro" -v "$RUNNER_TEMP/kernel:/kernel" debian:bookworm /ci/kernel /kernel
      - run: CLUSTER_KERNEL="$RUNNER_TEMP/kernel" make test-all
