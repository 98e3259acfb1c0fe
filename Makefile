# 'make help' lists the targets. A target that needs more than Go and make installs it, and says so first.

GO ?= go
SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

# In the gate and the soak, a test fails if the machine lacks what the test needs. NO_SKIP=0 skips such tests.
NO_SKIP ?= 1

# All targets compile with the flags of the program, so that they share Go's build cache.
export CGO_ENABLED := 0
export GOFLAGS := $(filter-out -trimpath,$(or $(GOFLAGS),$(shell $(GO) env GOFLAGS 2>/dev/null))) -trimpath

# What needs root asks for it, so that nobody has to run all of make as root. Debian has no
# sbin in the PATH of other users.
export PATH := $(PATH):/usr/sbin:/sbin
ROOT := $(if $(filter 0,$(shell id -u)),env,sudo -H env "PATH=$$PATH" CGO_ENABLED=0 "GOFLAGS=$$GOFLAGS")

INSTALL := test/tools/install.sh
CLUSTER_TOOLS := bpftool ip curl jq nsenter unshare
EXAMPLE_TOOLS := clang libbpf bpftool ip tc socat nsenter unshare sysctl
PROXY_TOOLS := nginx htpasswd openssl setsid
TEST_TOOLS := ip nsenter keepalived systemd-analyze cpio xz

# Ends a test that hangs, with its goroutines. Tests take minutes, but a busy
# machine needs many times that.
TIMEOUT := 60m

# HOOKS=1 runs a suite in a guest whose kernel allows hooks: go doc ./test/agenttest.
KERNEL ?= 6.12
WITH_HOOKS := $(filter-out 0,$(HOOKS))
HOOKS_TARGETS := test test-readme test-everyday test-combinations soak-everyday soak-combinations soak-nat soak-upgrade
$(if $(and $(WITH_HOOKS),$(filter-out $(HOOKS_TARGETS),$(MAKECMDGOALS))),$(error HOOKS=1 works only for these targets: $(HOOKS_TARGETS)))
IN_GUEST = -p 1 -exec '$(GO) run "$(CURDIR)/test/cmd/labrun" -suite -kernel $(KERNEL) -memory 2048 -timeout $(TIMEOUT) --'

# No result comes from Go's cache. Vet is a part of lint. TESTFLAGS are further flags of go test.
GOTEST = $(GO) test -count=1 -vet=off -timeout $(TIMEOUT) $(if $(WITH_HOOKS),$(IN_GUEST)) $(foreach flag,$(value TESTFLAGS),'$(flag)')

# sudo passes no variable on.
STRICT = $(ROOT) MAPGOSSIP_NO_SKIP=$(NO_SKIP) MAPGOSSIP_SEED=$${MAPGOSSIP_SEED:-}
ROOTTEST = $(STRICT) $(GOTEST)

# By default, the race detector sleeps for a second at the end of each package.
RACETEST = $(STRICT) CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(GOTEST) -race

# Lists those of some packages in which the race detector can find something: their code or their tests
# start goroutines, use a lock, or import a package that calls them from its goroutines.
# The engine and the counters have no goroutines but those that divide the work of their tests.
CONCURRENCY := ^\s*go [a-z(]|\.Go\(|\bchan\b|"(sync|sync/atomic|testing/synctest|net/http)"|/(fanout|nodetest|agenttest)"
concurrent = $(GO) list -f '{{.ImportPath}} {{.Dir}}' $(1) | while read -r path dir; do ! grep -qE '$(CONCURRENCY)' "$$dir"/*.go || echo $$path; done | grep -vE '/internal/(engine|counter)$$'

.PHONY: help cluster cluster-tools check-tools test-readme test-proxy test-guides build install release generate demo test check soak test-long test-alerts test-openapi test-hosts test-chaos test-race test-hooks test-everyday test-combinations explore kernels test-kernels debian-tools test-host incidents example example-quota example-tools chaos churn fuzz test-bench lint generated tidy programs bench bench-compare bench-parts

# Nothing computes beside emulated hosts: that starves them. The gate and the soak say which stages can share the machine.
.NOTPARALLEL:

# help lists these targets first, in this order.
FIRST_TARGETS := cluster example example-quota build install test check release
either = $(subst $() ,|,$(strip $(1)))
HELP_ROWS = sed -E 's/:[^\#]*\#\# /\t/' | awk -F '\t' '{ printf "  make %-13s %s\n", $$1, $$2 }'
help:
	@echo 'mapgossip keeps eBPF maps the same on any number of hosts.'
	@printf '\nStart here\n'
	@for target in $(FIRST_TARGETS); do grep -h "^$$target:.*## " $(MAKEFILE_LIST); done | $(HELP_ROWS)
	@printf '\nFor contributors\n'
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | grep -vE '^($(call either,$(FIRST_TARGETS))):' | $(HELP_ROWS)
	@echo
	@echo 'build and test need only Go. A target that needs root uses sudo. cluster and example install missing'
	@echo 'tools with apt-get or dnf, and say so first. check, soak, demo and generate need Debian; they fetch'
	@echo 'kernels for emulated machines, or a compiler, once to ~/.cache/mapgossip.'

build: ## bin/mapgossip, static
	$(GO) build -o bin/mapgossip ./cmd/mapgossip

PREFIX ?= /usr/local
install: build ## the program, into /usr/local/bin (PREFIX=/usr/local)
	$(ROOT) install -D -m 755 bin/mapgossip $(DESTDIR)$(PREFIX)/bin/mapgossip

COMMIT ?= HEAD
release: ## COMMIT=HEAD: dist/ with programs, .deb and .rpm, an image, the chart and checksums; the same bytes each time
	@echo 'release: compiling the release tool' >&2
	@$(GO) run -C deploy/release . $(CURDIR) $(COMMIT) $(CURDIR)/dist

demo: ## three hosts with kernel hooks keep one map the same, before your eyes
	@$(GO) run ./test/cmd/demo

# Except for test/sim, the packages below test/ run emulators, the last release or thousands of stories, so they belong to the gate.
# More packages run at a time than there are cores, because many tests wait for processes.
test: ## the quick tests, which need only Go; as root, also those with real maps and agents
ifdef WITH_HOOKS
	$(GOTEST) -short $$(git grep -l 'need\.BPF' -- '*_test.go' ':!*_bench_test.go' ':!test' | xargs dirname | sort -u | sed 's,^,./,')
else
	@skipped=$$(mktemp); trap 'rm -f "$$skipped"' EXIT; status=0; \
	packages=$$($(GO) list ./... | grep -vE '/test(/|$$)'); \
	MAPGOSSIP_SKIPPED=$$skipped $(GOTEST) -p 4 -short $$packages ./test/sim || status=$$?; \
	printf '\nSkipped tests, by reason:\n'; cut -f 2 "$$skipped" | sort | uniq -c | sort -rn; \
	$(if $(SKIPPED_TESTS),cut -f 1 "$$skipped" >'$(SKIPPED_TESTS)';) \
	echo "'make check' installs what they need, and also tests the packages below test/."; exit $$status
endif

# TARGET-fexit is TARGET with HOOKS=1, for the lists of the gate and the soak.
%-fexit:
	@$(MAKE) --no-print-directory $* HOOKS=1

# The stages with a plus between them mostly wait.
GATE := check-tools lint tidy generated test test-long test-hosts test-alerts test-openapi test-chaos test-race test-hooks test-everyday-fexit + test-everyday + test-combinations + test-readme + test-proxy + test-guides
check: ## the gate, which CI runs: lint, the long tests, three emulated hosts, the race detector, the hooks on a real kernel, the README
	@$(ROOT) true # The stages then need no password.
	@skipped=$$(mktemp); trap 'rm -f "$$skipped"' EXIT; SKIPPED_TESTS=$$skipped MAPGOSSIP_SEED= RECORD= .ci/stages $(GATE)

check-tools:
	@$(INSTALL) shellcheck $(sort $(TEST_TOOLS) $(CLUSTER_TOOLS) $(EXAMPLE_TOOLS) $(PROXY_TOOLS))

# In the gate, test-long does not repeat the stage test. It runs the tests that this stage has listed
# in the file SKIPPED_TESTS, and those of the packages that the stage leaves out.
REMAINING_TESTS = { cut -d / -f 1 '$(SKIPPED_TESTS)'; grep -rhoE '^func (Test|Fuzz|Example)\w*' --exclude-dir sim test | cut -c 6-; }
test-long: check-tools
	$(ROOTTEST) -p 4 $(if $(SKIPPED_TESTS),-run "^($$($(REMAINING_TESTS) | sort -u | paste -sd '|'))$$") ./...

# The package is only unpacked: installing it would start a Prometheus server. Since Debian 13, promtool has its own.
PROMTOOL_DIR := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/mapgossip/promtool
test-alerts: export PATH := $(PATH):$(PROMTOOL_DIR)
test-alerts:
	@command -v promtool >/dev/null || { echo "fetching promtool from Debian into $(PROMTOOL_DIR): needed to test the alert rules"; \
		$(ROOT) flock /tmp/mapgossip.install apt-get update -qq; \
		dir=$$(mktemp -d); trap 'rm -rf "$$dir"' EXIT; chmod 755 "$$dir"; cd "$$dir"; \
		apt-get download -qq promtool 2>/dev/null || apt-get download -qq prometheus; \
		dpkg-deb --extract ./*.deb .; install -D usr/bin/promtool $(PROMTOOL_DIR)/promtool; }
	promtool test rules deploy/prometheus/alerts_test.yml

test-openapi: # api/openapi.json is what the routes and types give, and answers agree with it
	$(GO) -C test/openapi test -count=1 -vet=off -timeout $(TIMEOUT) .

# The tests of test/e2e that the gate runs.
GATE_HOSTS := ^TestBurst$$/^fexit$$|^TestPartition$$
test-hosts:
	$(ROOT) $(GOTEST) -tags e2e -run '$(GATE_HOSTS)' ./test/e2e

test-chaos:
	MAPGOSSIP_CHAOS=200 $(GOTEST) -run '^TestChaos$$' ./test/chaos
	MAPGOSSIP_CHAOS=32 $(GOTEST) -run '^Test(Twins|TwinsBestEffort|TwinMoves|NumberedTwin|Returns)$$' ./test/chaos

# The race detector makes tests take five times as long, so only the soak runs the long ones with it.
test-race:
	$(RACETEST) -short $$($(call concurrent,./node/... ./api ./gossip/... ./internal/... ./mapwatch ./mapwatch/internal/... ./test/sim ./test/simnet))

test-hooks: # every test of the hooks, in two guests of one core each; test/cmd/kernels/suite.go says of which ones only a sample
	$(GO) run ./test/cmd/kernels -suites gate -kernels 6.12 -preempt full
	$(GO) run ./test/cmd/kernels -suites reader -kernels newest -preempt full

# The rows mostly wait, so they all run at once.
EVERYDAY = $(ROOTTEST) -parallel 16 -tags e2e ./test/e2e/everyday
test-everyday: # a sample of soak-everyday
	$(EVERYDAY) -run '^TestEveryday$$/^(restart$(if $(WITH_HOOKS),,|join|leave|reload))$$'

# Run in the package's folder, go test prints the cells by verdict without -v.
COMBINATIONS = cd test/e2e/combinations && $(ROOTTEST) -tags e2e
test-combinations: # a sample of soak-combinations
	$(COMBINATIONS) -run '^TestSample$$'

explore: ## every interleaving that can befall a key, over the real code (about 35 minutes of two CPUs)
	MAPGOSSIP_EXPLORE=1 $(GO) test -count=1 -timeout 12h -v -run '^TestExplore' ./internal/engine ./internal/conn

incidents: ## five things go wrong on three hosts, and are found by status and metrics; writes docs/incidents.md
	MAPGOSSIP_LAB=guests MAPGOSSIP_TRANSCRIPT=$(CURDIR)/docs/incidents.md $(GOTEST) -tags e2e -run '^TestIncidents$$' ./test/e2e

cluster-tools:
	@$(INSTALL) $(CLUSTER_TOOLS)

cluster: cluster-tools build ## three agents share a map, a fourth joins and one leaves, in namespaces of this machine
	@$(ROOT) examples/cluster/run.sh bin/mapgossip

test-readme: build cluster-tools example-tools # the commands of README.md, in namespaces of this machine
	@$(INSTALL) xdp-filter
	$(ROOTTEST) -tags e2e ./test/manual/readme

test-proxy: cluster-tools example-tools # the nginx configurations of docs/http.md, in namespaces of this machine
	@$(INSTALL) $(PROXY_TOOLS)
	$(ROOTTEST) -tags e2e ./test/manual/proxy

test-guides: cluster-tools example-tools # examples/quota, and the commands of docs/your-program.md and docs/quotas.md, and the advice for each purpose
	$(ROOTTEST) -tags e2e ./test/manual/quota ./test/e2e/purposes

example-quota: cluster-tools build ## a bpf2go program shares rules and counters on three hosts: with the agent, then embedded
	$(GO) build -o bin/quota ./examples/quota
	@for mode in agent embedded; do $(ROOT) examples/quota/run.sh bin/mapgossip bin/quota $$mode; done

example-tools:
	@$(INSTALL) $(EXAMPLE_TOOLS)
	@mountpoint -q /sys/fs/bpf || $(ROOT) mount -t bpf bpf /sys/fs/bpf

example: example-tools build ## a TCP connection outlives its firewall, in network namespaces of this machine
	@$(ROOT) CLANG='$(CLANG)' WITHOUT=$${WITHOUT:-} examples/conntrack/run.sh bin/mapgossip

debian-tools:
	@$(INSTALL) debootstrap cpio mke2fs qemu-system-x86_64 xz

test-host: debian-tools ## the systemd unit and the image on an emulated Debian, with systemd and Podman (fetches some 200 MB of Debian's packages, takes some 10 minutes)
	$(ROOT) $(GOTEST) -v -tags host -run '^TestHost' ./test/deploy

KERNELS ?= 5.10 6.1 6.12 6.18 newest 6.12-arm64 newest-arm64
kernels: ## KERNELS="6.1 newest-arm64": for a release, a sample of the guest tests, the reader of programs and two agents with hooks on each; notes the commit in docs/contributing/kernel-matrix.md
	$(GO) run ./test/cmd/kernels -sample -kernels "$(KERNELS)"

test-kernels: ## KERNELS="6.1 newest-arm64": every way to change every type of map, races, losses and mapwatch's tests on each, by each kind of preemption; writes the table in docs/contributing/kernel-matrix.md (about an hour a kernel)
	$(GO) run ./test/cmd/kernels -kernels "$(KERNELS)"

FUZZ ?= 5s
# An interrupt ends each fuzzer. With -fuzztime, Go now and then reports its own deadline as a failure.
fuzz: ## FUZZ=5s for each fuzzer, which looks for bytes that a parser fails on; what it finds stays in testdata/fuzz as a test
	@git grep -oE '^func Fuzz[A-Za-z]+' -- '*_test.go' | while IFS=: read -r file name; do \
		$(GO) test -run '^$$' -fuzz "^$${name#func }$$" -exec 'timeout --foreground --preserve-status -s INT $(FUZZ)' -parallel 1 "./$$(dirname "$$file")" </dev/null || exit 1; done

SEEDS ?= 1000
chaos: ## SEEDS=1000 stories of members that come, go, crash, part and drift; stops at the first that goes wrong and prints it
	MAPGOSSIP_CHAOS=$(SEEDS) $(GO) test -count=1 -failfast -timeout 12h -run '^TestChaos$$' ./test/chaos

TIMES ?= 30
CHURN ?= shared=20 deletes=50 busy trace
churn: ## TIMES=30 runs of TestChurn with every processor busy; ends at the first that fails (10 minutes a run)
	MAPGOSSIP_CHURN='$(CHURN)' $(GO) test -count=$(TIMES) -failfast -v -timeout 24h -tags e2e -run '^TestChurn$$' ./test/e2e

test-bench: # each benchmark once, and a small table of figures
	$(GO) test -timeout $(TIMEOUT) -run '^$$' -bench . -benchtime 1x ./...
	$(GOTEST) -tags guest -exec '$(GO) run $(CURDIR)/test/cmd/labrun -kernel 6.12 --' \
		-run '^$$' -bench '^BenchmarkUpdate$$' -benchtime 1x ./mapwatch/internal/capture
	$(GOTEST) -tags lab -run '^$$' -bench . -benchtime 1x ./test/lab
	$(GO) run ./test/cmd/bench -entries 50000 -run '^(pipe|agents|hot|crash|exchange|join|load|renew|restart|churn|numbers|katran|differ|busymap|members)$$'

# Pinned, so that a new check breaks nothing by itself.
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
# TestLintHasEveryTag keeps this list complete.
TAGS := cluster,e2e,guest,host,lab,realtime,reproducible
MODULES = $(dir $(shell git ls-files go.mod '*/go.mod'))

lint:
	@unformatted=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$unformatted" || { echo "gofmt: $$unformatted"; exit 1; }
	$(GO) vet ./...
	for module in $(MODULES); do $(GO) vet -C $$module -tags $(TAGS) ./...; done
	@# The go command sets the remaining tags, which only these packages test.
	CGO_ENABLED=1 $(GO) test -race -vet=off -c -o /dev/null ./gossip
	GOOS=darwin $(GO) build ./gossip/internal/transport
	GOARCH=arm64 $(GO) build ./test/lab
	$(GO) run $(STATICCHECK) -tags $(TAGS) ./...
	$(GO) run -C test/page $(STATICCHECK) ./...
	@$(INSTALL) shellcheck
	shellcheck -S warning .ci/run .ci/stages $$(git ls-files '*.sh')
	$(GO) test -C deploy/release .

tidy: # go.mod names what is used, no more
	$(GO) mod tidy -diff
	$(GO) mod tidy -C deploy/release -diff
	$(GO) mod tidy -C test/openapi -diff
	$(GO) mod tidy -C test/page -diff

generate: ## make the BPF objects and their Go loaders again, from bpf/, with the clang of Debian 12
	compiler=$$($(GO) run ./test/cmd/compiler); PATH=$$compiler:$$PATH BPF2GO_CC=clang-14 BPF2GO_STRIP=llvm-strip-14 \
	$(GO) generate ./examples/quota ./mapwatch/... ./test/drive ./test/stage ./test/ways ./test/cmd/gateway ./test/cmd/balancer ./test/cmd/bench ./test/e2e/nat ./test/e2e/everyday

generated: generate # what is committed is what the sources give
	@changed=$$(git status --porcelain -- 'examples/quota/bpf_bpfel.*' mapwatch test/drive test/stage test/ways/ways_bpfel* test/cmd/gateway test/cmd/balancer test/cmd/bench/firewall_bpfel* 'test/e2e/*_bpfel_test.*'); test -z "$$changed" || { echo "generated files differ:"; echo "$$changed"; exit 1; }

PROGRAMS ?=
programs: ## OBJECTS=DIR PROGRAMS="bng nat64": which connections of programs that people run outlive their host, with what suggest prints; DIR has their BPF objects (go doc ./test/cmd/programs)
	$(ROOT) $(GO) run ./test/cmd/programs -objects '$(OBJECTS)' $(PROGRAMS)

bench: ## a table of figures, each beside a yardstick measured in the same run, and some at a tenth and ten times the size (Linux 6.16)
	$(ROOT) $(GO) run ./test/cmd/bench
	$(ROOT) $(GO) run ./test/cmd/bench -entries 100000 -run '^(renew|churn|tombstones|refresh)$$'
	$(ROOT) $(GO) run ./test/cmd/bench -entries 10000000 -run '^(firstfill|renew)$$'

bench-compare: ## ROWS='agents|churn' BASE=COMMIT TURNS=3 ENTRIES=1000000: rows of this tree and of the last release in turns, each ratio with its spread
	$(ROOT) $(GO) run ./test/cmd/benchcompare $(if $(ROWS),-run '$(value ROWS)') $(if $(BASE),-base '$(BASE)') $(if $(TURNS),-turns $(TURNS)) $(if $(ENTRIES),-entries $(ENTRIES))

bench-parts: ## every Go benchmark that needs no guest
	$(GO) test -run '^$$' -bench . ./...

include test/soak.mk
include test/replay.mk
