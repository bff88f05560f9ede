name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      # Debian 12 with git and rustup.
      image: rust:bookworm
      # The tests create namespaces, mount file systems and change priorities. --init reaps their orphans, and the
      # volume keeps their stores off the container's overlay file system.
      options: --privileged --init --volume /tmp
      volumes:
        - /usr/local/lib/android:/android
    steps:
      - name: Make room for the builds by deleting the runner's Android SDK
        run: find /android -mindepth 1 -delete
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Let root use the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run
