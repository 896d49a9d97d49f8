name: Nightly
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        # `scripts/test-long --lint` fails if these are too few.
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25]
    runs-on: ubuntu-24.04
    # A shard first builds what it needs.
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: .github/prepare-runner
      # The Kubernetes of the tests in deploy/ needs cgroup v1, which GitHub's runners lack.
      - run: >
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME"
          .ci/run --long --shard ${{ matrix.shard }}/${{ strategy.job-total }} --skip deploy/
