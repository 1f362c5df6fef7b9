name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: sudo apt-get update && sudo apt-get install --yes binutils binutils-aarch64-linux-gnu rpm
      - run: make release
      - uses: actions/upload-artifact@v6
        with:
          name: raftctl-${{ github.ref_name }}
          path: dist/
          if-no-files-found: error
