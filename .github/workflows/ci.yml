name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: compat-tests/franz-go/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
      - run: .github/prepare-runner
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
