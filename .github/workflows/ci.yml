name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      target:
        description: A target of the Makefile to run instead of CI's own list.
        type: string
        default: ""

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.target && 360 || 90 }}
    container:
      image: debian:12
      # Tests of sandboxes, containers and --run-as need root with namespaces, and an init that reaps.
      options: --privileged --init
    steps:
      - name: Install git, so that the checkout has the history of releases
        run: apt-get update -qq && apt-get install -y -qq --no-install-recommends ca-certificates git
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Allow the user namespaces of bubblewrap, which Ubuntu 24.04 restricts
        run: echo 0 > /proc/sys/kernel/apparmor_restrict_unprivileged_userns
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run ${TARGET:+"$TARGET"}
        env:
          TARGET: ${{ inputs.target }}

  macos:
    if: ${{ !inputs.target }}
    runs-on: macos-15
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: python -m venv .venv && .venv/bin/pip install -c constraints.txt -e '.[test]'
      # The fixtures of the other tests need Linux.
      - run: .venv/bin/python -m pytest --noconftest tests/portable
