name: Shards

on:
  schedule:
    - cron: "17 1 * * *"
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      shards: ${{ steps.list.outputs.shards }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - id: list
        run: |
          shards=$(python3 -m tests.shards numbers)
          echo "shards=$shards" >> "$GITHUB_OUTPUT"

  shard:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.list.outputs.shards) }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Remove the runner's MySQL, so that the tests fetch their own
        run: sudo env DEBIAN_FRONTEND=noninteractive apt-get purge --yes 'mysql-server*' 'mysql-client*'
      - name: Run the shard as root
        run: sudo env "PATH=$PATH" make shard "N=$SHARD"
        env:
          SHARD: ${{ matrix.shard }}
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with:
          name: result-${{ matrix.shard }}
          path: .shards/
          include-hidden-files: true
          overwrite: true
      - name: Make the logs readable
        if: failure()
        run: test ! -d build/failed || sudo chmod -R a+rX build/failed
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: failed-tests-${{ matrix.shard }}
          path: build/failed/
          if-no-files-found: ignore
          overwrite: true

  coverage:
    needs: shard
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/download-artifact@v7
        with:
          pattern: result-*
          path: .shards/
          merge-multiple: true
      - run: make shards coverage

  release:
    needs: shard
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/download-artifact@v7
        with:
          pattern: result-*
          path: .shards/
          merge-multiple: true
      - run: sudo apt-get update && sudo apt-get install --yes binutils binutils-aarch64-linux-gnu rpm
      - run: make release
      - uses: actions/upload-artifact@v6
        with:
          name: raftctl-${{ github.ref_name }}
          path: dist/
          if-no-files-found: error
