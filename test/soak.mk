# The soak: the long tests. Each part is the target soak-PART. docs/contributing/testing.md says how long the
# default parts take, and which changes need the other parts.

PARTS ?= twins moves chaos-1 limits ordinary planted fuzz race sample-5.10 sample-newest nat nat-fexit tutorial blocklist fresh-trixie

soak: ## PARTS="moves nat hooks-6.12": the long tests, by default those for a release; MAPGOSSIP_SEED=fresh draws new seeds
	@$(ROOT) true
	@.ci/stages -k $(addprefix soak-,$(PARTS))

# sudo passes no variable on.
ROOTTEST = $(ROOT) MAPGOSSIP_NO_SKIP=$(NO_SKIP) MAPGOSSIP_SEED=$${MAPGOSSIP_SEED:-} $(GOTEST)

soak-packages: check-tools
	$(ROOTTEST) ./...

soak-race: check-tools # but for three packages that only read files and run programs built without the detector
	$(ROOTTEST) -race $$($(GO) list ./... | grep -vE '/test(/deploy|/upgrade)?$$')

soak-sockets:
	$(ROOTTEST) -tags realtime $$(git grep -l '^//go:build.* realtime' -- '*_test.go' | xargs dirname | sort -u | sed 's,^,./,')

soak-simulation: # Row members of the benchmark runs TestSimulation with 100 members.
	MAPGOSSIP_EXHAUSTIVE=1 $(GOTEST) -skip '^TestSimulation$$' ./node/... ./internal/ports ./internal/hostmap ./internal/advisor/rehearsal ./test/sim
	$(ROOT) MAPGOSSIP_EXHAUSTIVE=1 $(GOTEST) -run '^TestDropsBesideRelease$$' ./test/upgrade

soak-explore: explore

# With -v, go test would list thousands of stories. Run in the package's folder, it prints the counts of passing tests without that.
STORIES = $(GO) test -C test/chaos -count=1 -vet=off -timeout $(TIMEOUT)

soak-chaos-1: overlay
	MAPGOSSIP_CHAOS=0-1000 $(STORIES) $(EXACT) -run '^TestChaos$$'
	MAPGOSSIP_CHAOS=0-500 $(STORIES) $(EXACT) -run '^TestAutoscaler$$'
	MAPGOSSIP_CHAOS=0-200 $(STORIES) $(EXACT) -run '^TestBadDisks$$'

soak-chaos-2: overlay
	MAPGOSSIP_CHAOS=1000-2000 $(STORIES) $(EXACT) -run '^TestChaos$$'
	MAPGOSSIP_CHAOS=500-1000 $(STORIES) $(EXACT) -run '^TestAutoscaler$$'

soak-crowds: overlay
	MAPGOSSIP_CHAOS=16 $(STORIES) $(EXACT) -run '^TestCrowds$$'

soak-twins: overlay
	MAPGOSSIP_CHAOS=2000 $(STORIES) $(EXACT) -run '^Test(Twins|TwinsBestEffort|NumberedTwin)$$'

soak-moves: overlay
	MAPGOSSIP_CHAOS=1000 $(STORIES) $(EXACT) -run '^TestTwinMoves$$'

soak-limits: test-replay
	$(STORIES) $(EXACT) -run '^Test(KnownLimits|ChaosTranscripts)$$'

soak-ordinary: # Go's own runtime also preempts goroutines, and runs them in parallel.
	MAPGOSSIP_CHAOS=100 $(STORIES) -run '^Test(Chaos|Autoscaler|Twins|TwinMoves|NumberedTwin)$$'

soak-planted:
	MAPGOSSIP_CHAOS_PLANTED=200 $(GOTEST) -v -run '^TestChaosPlanted$$' ./test/chaos

soak-fuzz: FUZZ = 20s
soak-fuzz: fuzz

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

soak-thousand:
	$(GOTEST) -v -tags e2e -parallel 1 -run '^(TestCostAmongThousandMembers|TestUpkeepAmongThousandWriters)$$' ./gossip

soak-five-thousand:
	$(ROOTTEST) -v -tags e2e -run '^TestAgentAmongFiveThousand$$' ./gossip

soak-churn:
	$(ROOTTEST) -tags e2e -run '^TestChurn$$' ./test/e2e

soak-lab: test-lab demo
	$(ROOTTEST) -tags e2e -run '^TestNative$$' ./test/e2e

soak-nat: test-nat

soak-nat-fexit:
	$(ROOTTEST) -v -tags lab ./test/e2e/nat

soak-tutorial: test-tutorial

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

soak-page: test-page

soak-release: reproducible test-chart

soak-debian: test-host

soak-selinux: test-selinux

# Newer kubelets need a newer containerd than that of Debian 12.
KUBERNETES ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/mapgossip/kubernetes-1.34
soak-kubernetes:
	@$(INSTALL) containerd runc /usr/lib/cni/bridge busybox bpftool ip pgrep openssl curl jq
	@test -x $(KUBERNETES)/bin/kubelet || { echo "installing Kubernetes from conda-forge into $(KUBERNETES), with micromamba"; \
		micromamba create -y -q -p $(KUBERNETES) -c conda-forge kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm etcd coredns; }
	$(ROOT) PATH="$(KUBERNETES)/bin:$$PATH" $(GO) -C test/kubernetes test -count=1 -timeout $(TIMEOUT) -v -tags cluster -run '^TestCluster$$'

soak-bench: test-bench
	CGO_ENABLED=0 $(GOTEST) -tags guest -exec '$(GO) run $(CURDIR)/test/cmd/labrun -kernel 6.12 --' \
		-run '^$$' -bench '^BenchmarkUpdate$$' -benchtime 1x ./mapwatch/internal/capture
	$(GOTEST) -tags lab -run '^$$' -bench . -benchtime 1x ./test/lab

# One part for each suite of test/cmd/kernels and each kernel.
soak-table-%:
	$(GO) run ./test/cmd/kernels -check -suites table -kernels $*

soak-sample-%:
	$(GO) run ./test/cmd/kernels -suites gate -kernels $* -preempt full

soak-hooks-%:
	$(GO) run ./test/cmd/kernels -suites hooks -kernels $*

soak-agents-%:
	$(GO) run ./test/cmd/kernels -suites agents -kernels $*

soak-conformance-%:
	$(GO) run ./test/cmd/kernels -suites conformance -kernels $*
