name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/run installs Debian's packages, and needs root for that. This image also has git and a C compiler.
    container:
      image: python:3.13-bookworm
      # The tests kill processes, whose orphans an init process must reap.
      options: --init --shm-size=2g
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests of compatibility unpack earlier releases from the history, and are skipped without it.
          fetch-depth: 0
          persist-credentials: false
      - name: Let root use the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
