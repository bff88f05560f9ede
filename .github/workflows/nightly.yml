name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    # These parts need neither root nor namespaces.
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        part: [advisories, seeds, fuzz]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - if: matrix.part == 'advisories'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Continue from the inputs that earlier nights found
        if: matrix.part == 'fuzz'
        uses: actions/cache@v4
        with:
          path: .fuzz/corpus
          key: fuzz-corpus-${{ github.run_id }}
          restore-keys: fuzz-corpus-
      - run: .ci/nightly ${{ matrix.part }}
      - name: Keep the inputs that failed
        if: failure() && matrix.part == 'fuzz'
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-artifacts
          path: .fuzz/artifacts
          include-hidden-files: true
