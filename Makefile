# make help tells what there is. Only Go, make, gcc and (for what is missing)
# apt are taken for granted, and root or sudo.

GO ?= go
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

# Skips become failures: everything must run. Unset to see what a machine lacks.
NO_SKIP ?= 1
# The tools that make the BPF objects, one major: other ones make other bytes.
CLANG := clang-14

# What needs root asks for it, so that nobody has to run all of make as root. Debian has no
# sbin in the PATH of other users.
export PATH := $(PATH):/usr/sbin:/sbin
ROOT := $(if $(filter 0,$(shell id -u)),env,sudo -H env "PATH=$$PATH")

# Stages run side by side, and other programs install things, too: each waits for the others.
INSTALL := $(ROOT) flock /tmp/mapgossip.install sh -c 'apt-get update -qq && apt-get install -o DPkg::Lock::Timeout=600 -y -qq --no-install-recommends "$$@"' install

# Ends a test that hangs, with its goroutines. Tests take minutes, but a busy
# machine needs many times that.
TIMEOUT := 60m

# Before what computes all the time. Emulated hosts run beside it, and need their turn when it comes.
POLITELY := nice -n 19

.PHONY: help build install release generate demo test test-packages test-hosts test-race explore test-explore test-chaos test-lab test-e2e test-nat test-kernels test-kernels-check test-page test-host test-chart incidents example reproducible chaos churn fuzz check test-bench lint generated tidy programs bench bench-parts

help: ## this page
	@echo 'mapgossip keeps eBPF maps the same on any number of hosts.'
	@echo
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | awk -F '\t' '{ printf "  make %-13s %s\n", $$1, $$2 }'
	@echo
	@echo 'What needs root asks for it by sudo. demo and test boot small emulated machines where this'
	@echo 'one refuses BPF trampolines. As root they install what is missing (qemu-system-x86, bpftool)'
	@echo 'and fetch Debian kernels once, to ~/.cache/mapgossip; they say so first.'

build: ## bin/mapgossip, static
	CGO_ENABLED=0 $(GO) build -trimpath -o bin/mapgossip ./cmd/mapgossip

PREFIX ?= /usr/local
install: build ## the program, into /usr/local/bin (PREFIX=/usr/local)
	$(ROOT) install -D -m 755 bin/mapgossip $(DESTDIR)$(PREFIX)/bin/mapgossip

COMMIT ?= HEAD
release: ## COMMIT=HEAD: dist/ with programs, .deb and .rpm, an image, their parts and checksums; the same bytes each time
	$(GO) run -C deploy/release . $(CURDIR) $(COMMIT) $(CURDIR)/dist

demo: ## three hosts with three kernels keep one map the same, before your eyes
	@$(GO) run ./test/cmd/demo

test: ## the tests of the code, and three hosts with three kernels that keep a real map the same ('make check' has what CI runs, 'make test-kernels' the rest)
	@$(ROOT) true # the two below then need no password
	@$(MAKE) --no-print-directory -j2 test-packages test-hosts # the one computes, the other often waits

test-packages:
	$(ROOT) MAPGOSSIP_NO_SKIP=$(NO_SKIP) $(POLITELY) $(GO) test -timeout $(TIMEOUT) ./...

test-hosts:
	$(ROOT) $(GO) test -count=1 -timeout $(TIMEOUT) -tags e2e -run '^TestBurst$$/^fexit$$|^TestPartition$$' ./test

test-race: # every package under the race detector, but for three that only read files and run programs built without it
	MAPGOSSIP_NO_SKIP=$(NO_SKIP) $(POLITELY) $(GO) test -timeout $(TIMEOUT) -race $$($(GO) list ./... | grep -vE '/test(/deploy|/upgrade)?$$')

explore: ## every interleaving that can befall a key, over the real code (20 minutes of two CPUs)
	MAPGOSSIP_EXPLORE=1 $(GO) test -count=1 -timeout 12h -v -run '^TestExplore' ./node/reconcile

test-explore: # a tenth of these, and all seeds; test-bench has the 100 members of TestSimulation
	MAPGOSSIP_EXHAUSTIVE=1 $(POLITELY) $(GO) test -timeout $(TIMEOUT) -skip '^TestSimulation$$' ./node/...

test-chaos: # all stories, 100 of TestChaos among them
	MAPGOSSIP_EXHAUSTIVE=1 $(POLITELY) $(GO) test -timeout $(TIMEOUT) ./test/chaos

test-lab: # the emulated machines themselves
	$(GO) test -count=1 -timeout $(TIMEOUT) -tags lab ./test/lab/... ./test/cmd/labrun

test-e2e: # agents on several hosts, trampolines and packets, but for what 'make test' runs
	MAPGOSSIP_TRANSCRIPT= $(GO) test -count=1 -timeout $(TIMEOUT) -tags e2e -skip '^TestBurst$$/^fexit$$|^TestPartition$$' ./test

test-nat: # a NAT with real packets between namespaces of this machine
	$(ROOT) $(GO) test -count=1 -timeout $(TIMEOUT) -tags e2e ./test/nat

test-page: # the page at / in a headless Chromium; MAPGOSSIP_SCREENSHOTS=DIR keeps what it shows
	@command -v chromium >/dev/null || { echo "installing chromium: needed to test the page"; \
		$(INSTALL) chromium fonts-dejavu-core >/dev/null; }
	$(GO) test -count=1 -timeout $(TIMEOUT) -tags page -run '^TestPage' ./api

incidents: ## five things go wrong on three hosts, and are found by status and metrics; writes docs/incidents.md
	MAPGOSSIP_TRANSCRIPT=$(CURDIR)/docs/incidents.md $(GO) test -count=1 -timeout $(TIMEOUT) -tags e2e -run '^TestIncidents$$' ./test

example: build ## a TCP connection outlives its firewall, in network namespaces of this machine
	@for tool in $(CLANG):$(CLANG) socat:socat bpftool:bpftool ip:iproute2; do \
		command -v $${tool%%:*} >/dev/null || missing="$${missing:-} $${tool##*:}"; done; \
	test -e /usr/include/bpf/bpf_helpers.h || missing="$${missing:-} libbpf-dev"; \
	if [ -n "$${missing:-}" ]; then \
		echo "installing$$missing: needed by the example"; \
		$(INSTALL) $$missing >/dev/null; fi; \
	mountpoint -q /sys/fs/bpf || $(ROOT) mount -t bpf bpf /sys/fs/bpf
	@$(ROOT) CLANG=$(CLANG) WITHOUT=$${WITHOUT:-} examples/conntrack/run.sh bin/mapgossip

test-host: ## the systemd unit and the image on an emulated Debian, with systemd and Podman (fetches some 200 MB of Debian's packages, takes some 10 minutes)
	@for tool in debootstrap:debootstrap cpio:cpio qemu-system-x86_64:qemu-system-x86; do \
		command -v $${tool%%:*} >/dev/null || missing="$${missing:-} $${tool##*:}"; done; \
	if [ -n "$${missing:-}" ]; then \
		echo "installing$$missing: needed to make and to run a Debian host"; \
		$(INSTALL) $$missing >/dev/null; fi
	$(ROOT) $(GO) test -count=1 -v -timeout $(TIMEOUT) -tags host -run '^TestHost' ./test/deploy

test-chart: # the Helm chart gives what Kubernetes knows, and the manifest beside it
	$(GO) -C test/kubernetes test -timeout $(TIMEOUT) .

reproducible: # a release is the same, byte for byte, from another place, cache and time zone, and without network; its program for arm64 has hooks there
	$(POLITELY) $(GO) test -count=1 -timeout $(TIMEOUT) -tags reproducible -run '^(TestReproducible|TestArm64Release)$$' ./test/deploy

KERNELS ?= 5.10 6.1 6.12 6.18 newest 6.12-arm64 newest-arm64
test-kernels: ## KERNELS="6.1 newest-arm64": every way to change every type of map, races, losses and mapwatch's tests on each, by each kind of preemption; writes the table in docs/kernels.md (10 to 20 minutes a kernel)
	$(GO) run ./test/cmd/kernels -kernels "$(KERNELS)"

test-kernels-check: # these kernels do what the table says, and pass the tests
	$(GO) run ./test/cmd/kernels -check -preempt none -kernels "$(KERNELS)"

FUZZ ?= 5s
fuzz: ## FUZZ=5s for each fuzzer, which looks for bytes that a parser fails on; what it finds stays in testdata/fuzz as a test
	@git grep -oE '^func Fuzz[A-Za-z]+' -- '*_test.go' | while IFS=: read -r file name; do \
		$(POLITELY) $(GO) test -run '^$$' -fuzz "^$${name#func }$$" -fuzztime $(FUZZ) -parallel 1 "./$$(dirname "$$file")" </dev/null || exit 1; done

SEEDS ?= 1000
chaos: ## SEEDS=1000 stories of members that come, go, crash, part and drift; stops at the first that goes wrong and prints it
	MAPGOSSIP_CHAOS=$(SEEDS) $(GO) test -count=1 -timeout 12h -run '^TestChaos$$' ./test/chaos

TIMES ?= 30
CHURN ?= shared=20 deletes=50 busy trace
churn: ## TIMES=30 runs of TestChurn with every processor busy; ends at the first that fails (5 minutes a run)
	MAPGOSSIP_CHURN='$(CHURN)' $(GO) test -count=$(TIMES) -failfast -v -timeout 24h -tags e2e -run '^TestChurn$$' ./test

check: lint tidy generated test ## what CI runs: formatting, vet, generated files, all tests, each fuzzer for 5 s, each benchmark once, a small table of figures, the page, reproducibility, the example, the demo, the incidents
	@# Emulated hosts leave a hundredth of a CPU to what runs beside them. Only tests in virtual time can live on that.
	@$(MAKE) --no-print-directory -j2 test-e2e test-chaos
	@$(MAKE) --no-print-directory -j2 test-race test-explore
	@$(MAKE) --no-print-directory test-nat
	@$(MAKE) --no-print-directory -j2 test-lab reproducible fuzz test-bench demo test-page example test-chart

test-bench: # each benchmark once, and a small table of figures
	$(GO) test -timeout $(TIMEOUT) -run '^$$' -bench . -benchtime 1x ./...
	$(GO) run ./test/cmd/bench -entries 50000 -run '^(pipe|agents|hot|exchange|join|load|differ|members)$$'

# Pinned, so that a new check breaks nothing by itself.
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
TAGS := guest,lab,e2e,page,reproducible,host

lint:
	@unformatted=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$unformatted" || { echo "gofmt: $$unformatted"; exit 1; }
	$(GO) vet ./...
	$(GO) vet -tags $(TAGS) ./...
	$(GO) run $(STATICCHECK) -tags $(TAGS) ./...
	@command -v shellcheck >/dev/null || { echo "installing shellcheck: needed to check the scripts"; $(INSTALL) shellcheck >/dev/null; }
	shellcheck -S warning .ci/run $$(git ls-files '*.sh')
	$(GO) vet -C deploy/release .
	$(GO) test -C deploy/release .

tidy: # go.mod names what is used, no more
	$(GO) mod tidy -diff
	$(GO) mod tidy -C deploy/release -diff

generate: ## make the BPF objects and their Go loaders again, from bpf/
	@for tool in $(CLANG):$(CLANG) llvm-strip-14:llvm-14; do \
		command -v $${tool%%:*} >/dev/null || missing="$${missing:-} $${tool##*:}"; done; \
	test -e /usr/include/bpf/bpf_helpers.h || missing="$${missing:-} libbpf-dev"; \
	if [ -n "$${missing:-}" ]; then \
		echo "installing$$missing: needed to make BPF objects from C"; \
		$(INSTALL) $$missing >/dev/null; fi
	$(GO) generate ./mapwatch ./test/drive ./test/stage ./test/ways ./test/cmd/gateway ./test/cmd/balancer ./test/nat

generated: generate # what is committed is what the sources give
	@changed=$$(git status --porcelain -- mapwatch test/drive test/stage test/ways/ways_bpfel* test/cmd/gateway test/cmd/balancer test/nat); test -z "$$changed" || { echo "generated files differ:"; echo "$$changed"; exit 1; }

PROGRAMS ?=
programs: ## OBJECTS=DIR PROGRAMS="bng nat64": which connections of programs that people run outlive their host, with what suggest prints; DIR has their BPF objects (go doc ./test/cmd/programs)
	$(ROOT) $(GO) run ./test/cmd/programs -objects '$(OBJECTS)' $(PROGRAMS)

bench: ## a table of figures, each beside a yardstick measured in the same run (Linux 6.16)
	$(ROOT) $(GO) run ./test/cmd/bench

bench-parts: ## every Go benchmark
	$(GO) test -run '^$$' -bench . ./...
