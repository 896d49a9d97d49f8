name: Toolchains
description: Sets up the releases of the languages that the tests and the benches require.
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v7
      with:
        python-version: "3.15"
    - uses: actions/setup-go@v7
      with:
        go-version-file: compat-tests/clients/franz-go/go.mod
        cache: false
    - uses: actions/setup-java@v6
      with:
        distribution: temurin
        java-version: "25"
    - uses: actions/setup-node@v7
      with:
        node-version: "26"
    - uses: mamba-org/setup-micromamba@v2
    # This adds Maven 3.10 and GCC 16, for which GitHub has no action.
    - run: sudo --preserve-env env "PATH=$PATH" scripts/install-toolchains --languages
      shell: bash
