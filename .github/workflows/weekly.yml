# Finds out whether a new release of a dependency breaks an adapter, and whether each guard still has a test.
name: Weekly

on:
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml
    with:
      target: test-latest

  mutants:
    uses: ./.github/workflows/ci.yml
    with:
      target: mutants
