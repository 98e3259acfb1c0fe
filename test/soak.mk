# The soak: the long tests. docs/contributing/testing.md says how long the default parts take, and
# which changes need the other parts. .github/workflows/soak.yml runs all parts each week.

# The parts with a plus between them run at the same time: each uses one core, or mostly waits.
PARTS ?= twins moves chaos-1 limits ordinary planted race combinations everyday-fexit + test-fexit fuzz + readme-fexit + nat-fexit + everyday + nat + tutorial + blocklist fresh-trixie

# A part is the target soak-PART, unless its suite already has a target with another name.
target.+ := +
target.bench := test-bench
target.debian := test-host
target.explore := explore
target.fuzz := fuzz
target.packages := test-long
target.readme-fexit := test-readme-fexit
target.test-fexit := test-fexit

# A part that has passed is not repeated on the same commit. A run with other settings tests something else, so it keeps no record.
SOAK_RECORD ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/mapgossip/soak.log
OTHER_SETTINGS = $(MAPGOSSIP_SEED)$(MAPGOSSIP_SCHEDULE)$(value TESTFLAGS)$(filter-out 1,$(NO_SKIP))$(filter-out 6.12,$(KERNEL))

soak: ## PARTS="moves nat hooks-6.12": the long tests, by default those for a release; MAPGOSSIP_SEED=fresh draws new seeds
	@$(ROOT) true
	@FUZZ=20s RECORD='$(if $(OTHER_SETTINGS),,$(SOAK_RECORD))' .ci/stages -k $(foreach part,$(PARTS),$(or $(target.$(part)),soak-$(part)))

soak-race: check-tools # but for three packages that only read files and run programs built without the detector
	$(RACETEST) $$($(call concurrent,./...) | grep -vE '/test(/deploy|/upgrade)?$$')

soak-sockets:
	$(ROOTTEST) -tags realtime $$(git grep -l '^//go:build.* realtime' -- '*_test.go' | xargs dirname | sort -u | sed 's,^,./,')

soak-simulation: # Row members of the benchmark runs TestSimulation with 100 members.
	MAPGOSSIP_EXHAUSTIVE=1 $(GOTEST) -skip '^TestSimulation$$' ./node/... ./internal/engine/... ./internal/conn ./internal/counter ./internal/restore ./internal/reconcile ./internal/option/profile ./internal/hostmap/... ./internal/advisor/rehearsal/... ./test/sim

soak-upgrade:
	$(STRICT) $(GOTEST) ./test/upgrade

soak-everyday:
	$(EVERYDAY)

# An emulated guest takes over an hour for the table.
soak-combinations: TIMEOUT := $(if $(WITH_HOOKS),4h,$(TIMEOUT))
soak-combinations:
	$(COMBINATIONS) -run '^TestAllCells$$'

# With -v, go test would list thousands of stories. Run in the package's folder, it prints the counts of passing tests without that.
STORIES = $(GO) test -C test/chaos -count=1 -vet=off -timeout $(TIMEOUT)

soak-chaos-1: overlay
	MAPGOSSIP_CHAOS=0-1000 $(STORIES) $(EXACT) -run '^TestChaos$$'
	MAPGOSSIP_CHAOS=0-500 $(STORIES) $(EXACT) -run '^TestAutoscaler$$'
	MAPGOSSIP_CHAOS=0-200 $(STORIES) $(EXACT) -run '^TestBadDisks$$'
	MAPGOSSIP_CHAOS=0-300 $(STORIES) $(EXACT) -run '^TestReturns$$'

soak-chaos-2: overlay
	MAPGOSSIP_CHAOS=1000-2000 $(STORIES) $(EXACT) -run '^TestChaos$$'
	MAPGOSSIP_CHAOS=500-1000 $(STORIES) $(EXACT) -run '^TestAutoscaler$$'

soak-crowds: overlay
	MAPGOSSIP_CHAOS=16 $(STORIES) $(EXACT) -run '^TestCrowds$$'

soak-twins: overlay
	MAPGOSSIP_CHAOS=2000 $(STORIES) $(EXACT) -run '^Test(Twins|TwinsBestEffort|NumberedTwin)$$'

soak-moves: overlay
	MAPGOSSIP_CHAOS=1000 $(STORIES) $(EXACT) -run '^TestTwinMoves$$'

soak-limits: overlay
	$(GOTEST) $(EXACT) -run '^TestExactRepeats$$' ./test/chaos
	$(STORIES) $(EXACT) -run '^Test(KnownLimits|ChaosTranscripts)$$'

soak-ordinary: # Go's own runtime also preempts goroutines, and runs them in parallel.
	MAPGOSSIP_CHAOS=100 $(STORIES) -run '^Test(Chaos|Autoscaler|Twins|TwinMoves|NumberedTwin)$$'

soak-planted:
	MAPGOSSIP_CHAOS_PLANTED=200 $(GOTEST) -v -run '^TestChaosPlanted$$' ./test/chaos

# Three emulated hosts. The part hosts has every test that no other part names. With the tag realtime,
# an agent must stop in time (package overdue).
PROGRAM_HOSTS := ^(TestBalancers|TestDnsdist|TestGateways|TestKeepalived|TestXDPFilter)$$
soak-hosts:
	$(ROOTTEST) -tags e2e,realtime -skip '$(PROGRAM_HOSTS)|^TestChurn$$|^TestNative$$|^TestIncidents$$' ./test/e2e
	$(ROOT) MAPGOSSIP_NO_SKIP=$(NO_SKIP) MAPGOSSIP_LAB=guests MAPGOSSIP_TRANSCRIPT= $(GOTEST) -tags e2e,realtime -run '^TestIncidents$$' ./test/e2e

soak-programs:
	$(ROOTTEST) -tags e2e -run '$(PROGRAM_HOSTS)' ./test/e2e

soak-scale:
	$(ROOTTEST) -v -tags e2e ./test/e2e/scale

# The part takes about two hours of CPU time. GOMEMLIMIT keeps its memory near 14 GiB.
soak-thousand: TIMEOUT := 4h
soak-thousand:
	GOMEMLIMIT=14GiB $(GOTEST) -v -tags e2e -parallel 1 -run '^(TestCostAmongThousandMembers|TestUpkeepAmongThousandWriters)$$' ./gossip

soak-five-thousand:
	$(ROOTTEST) -v -tags e2e -run '^TestAgentAmongFiveThousand$$' ./gossip

soak-churn:
	$(ROOTTEST) -tags e2e -run '^TestChurn$$' ./test/e2e

soak-lab: demo # the emulated machines themselves
	$(GOTEST) -tags lab ./test/lab/... ./test/cmd/labrun
	$(ROOTTEST) -tags e2e -run '^TestNative$$' ./test/e2e

soak-nat: # a NAT with real packets between namespaces of this machine
	$(ROOTTEST) -tags e2e ./test/e2e/nat

soak-tutorial: example-tools # the lab of docs/failover.md, in network namespaces of this machine
	$(ROOTTEST) -tags e2e ./test/manual/tutorial

soak-bpftrace: # the recipe of docs/programs.md, on three emulated hosts
	@$(INSTALL) bpftrace
	$(ROOTTEST) -tags e2e ./test/manual/bpftrace

# The package fail2ban enables a service that would ban this machine's own SSH clients, so a new installation is disabled.
soak-blocklist:
	@had=$$(command -v fail2ban-client || true); $(INSTALL) xdp-filter fail2ban-client curl ping ip; \
	if [ -z "$$had" ] && [ -d /run/systemd/system ]; then $(ROOT) systemctl disable --now fail2ban; fi
	$(ROOTTEST) -tags e2e ./test/manual/blocklist

# The README's commands on a minimal Debian, such as fresh-bookworm. The tests run before anything is installed.
soak-fresh-%:
	@$(INSTALL) debootstrap
	tree=$$(mktemp -d -p /var/tmp); trap '$(ROOT) rm -rf --one-file-system "$$tree"' EXIT; chmod 755 "$$tree"; \
	$(ROOT) test/manual/fresh/run.sh "$$tree" $* 'as_user "make test"; make test cluster example'

soak-page: # the page at / in a headless Chromium; MAPGOSSIP_SCREENSHOTS=DIR keeps what it shows
	@$(INSTALL) chromium
	cd test/page && $(GOTEST) .

soak-release: # a release is the same, byte for byte, from another place, cache and time zone, and without network; its program for arm64 has hooks there
	$(GOTEST) -tags reproducible -run '^(TestReproducible|TestArm64Release)$$' ./test/deploy

soak-chart: # the Helm chart gives what Kubernetes knows, and the manifest beside it
	$(GO) -C test/kubernetes test -timeout $(TIMEOUT) .

soak-selinux: debian-tools # the unit and keepalived's files on an emulated Debian that enforces SELinux
	$(ROOT) $(GOTEST) -v -tags host -run '^TestSELinux$$' ./test/deploy

# Newer kubelets need a newer containerd than that of Debian 12.
KUBERNETES ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/mapgossip/kubernetes-1.34
soak-kubernetes:
	@$(INSTALL) containerd runc /usr/lib/cni/bridge busybox bpftool ip pgrep openssl curl jq
	@test -x $(KUBERNETES)/bin/kubelet || { echo "installing Kubernetes from conda-forge into $(KUBERNETES), with micromamba"; \
		micromamba create -y -q -p $(KUBERNETES) -c conda-forge kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm etcd coredns; }
	$(ROOT) PATH="$(KUBERNETES)/bin:$$PATH" $(GO) -C test/kubernetes test -count=1 -timeout $(TIMEOUT) -v -tags cluster -run '^TestCluster$$'

# One part for each suite of test/cmd/kernels and each kernel.
soak-table-%:
	$(GO) run ./test/cmd/kernels -check -suites table -kernels $*

soak-hooks-%:
	$(GO) run ./test/cmd/kernels -suites hooks -kernels $*

soak-agents-%:
	$(GO) run ./test/cmd/kernels -suites agents -kernels $*

soak-conformance-%:
	$(GO) run ./test/cmd/kernels -suites conformance -kernels $*
