# CONTRIBUTING.md says how to release, and how to run these steps without GitHub.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  IMAGE: ${{ vars.IMAGE_REGISTRY }}/${{ github.repository }}
jobs:
  build:
    strategy:
      matrix:
        # The profile comes from running the program, so each processor builds its own.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: scripts/publish check "$GITHUB_REF_NAME"
      - uses: ./.github/actions/toolchains
      - run: .github/prepare-runner
      - run: scripts/publish build "$GITHUB_REF_NAME" --pgo
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/publish
          if-no-files-found: error
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: target/publish
          merge-multiple: true
      - run: scripts/publish pack "$GITHUB_REF_NAME"
      - run: scripts/publish upload "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER || github.actor }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD || (!vars.REGISTRY_USER && github.token) || '' }}
