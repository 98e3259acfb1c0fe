# Every part of the soak, once a week. TestEverySuiteRuns finds a suite that is missing here.
name: soak

on:
  schedule:
    - cron: '17 2 * * 0'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    strategy:
      fail-fast: false
      matrix:
        parts:
          - '' # the default parts
          - packages sockets simulation upgrade upgrade-fexit
          - combinations-fexit
          - explore chaos-2 crowds
          - hosts programs bpftrace churn lab
          - scale thousand five-thousand
          - page release chart bench fresh-bookworm
          - debian selinux
          - kubernetes
          - table-5.10 hooks-5.10 agents-5.10 conformance-5.10
          - table-6.1 hooks-6.1 agents-6.1 conformance-6.1
          - table-6.12 hooks-6.12 agents-6.12 conformance-6.12
          - table-6.18 hooks-6.18 agents-6.18 conformance-6.18
          - table-newest hooks-newest agents-newest conformance-newest
          - table-6.12-arm64 hooks-6.12-arm64 agents-6.12-arm64 conformance-6.12-arm64
          - table-newest-arm64 hooks-newest-arm64 agents-newest-arm64 conformance-newest-arm64
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The tests install Debian's packages and kernels. They load BPF programs and create namespaces.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The upgrade tests build the last release.
          persist-credentials: false
      - name: Let root use the runner's checkout
        run: git config --system --add safe.directory '*'
      - if: matrix.parts == 'kubernetes'
        uses: mamba-org/setup-micromamba@v2
      - run: make check-tools soak ${CHOSEN:+"PARTS=$CHOSEN"}
        env:
          CHOSEN: ${{ matrix.parts }}
          GOMEMLIMIT: 14GiB # for the part thousand

  # Users build with the newest Go, whatever go.mod asks for.
  newest-go:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          check-latest: true
      - run: make build test
