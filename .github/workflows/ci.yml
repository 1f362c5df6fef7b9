name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # the compatibility tests run earlier releases from the history
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Remove the runner's MySQL, so that the tests fetch their own
        run: sudo env DEBIAN_FRONTEND=noninteractive apt-get purge --yes 'mysql-server*' 'mysql-client*'
      - name: Run .ci/run as root
        run: sudo env "PATH=$PATH" .ci/run
      - name: Make the logs readable
        if: failure()
        run: test ! -d build/failed || sudo chmod -R a+rX build/failed
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: failed-tests
          path: build/failed/
          if-no-files-found: ignore
