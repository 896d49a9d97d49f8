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
    strategy:
      fail-fast: false
      matrix:
        # Together these are all parts of scripts/test. Those of one job share a build.
        parts: ["lints,scripts", "rust,histories", containers, clients]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: .github/prepare-runner
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run --only ${{ matrix.parts }}
