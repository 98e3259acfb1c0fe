# The soak: every test that the gate leaves out, with fresh seeds. Each part is the target soak-PART, and is
# meant to take at most 30 minutes on two idle cores. docs/contributing/testing.md says when to run which.

PARTS ?= packages race sockets simulation explore chaos-1 chaos-2 twins planted fuzz \
	hosts programs scale churn lab nat nat-fexit tutorial page release debian selinux kubernetes bench \
	$(foreach suite,table hooks agents conformance,$(addprefix $(suite)-,$(KERNELS)))

soak: ## PARTS="chaos-1 nat hooks-6.12": the long tests, with fresh seeds; by default all parts, which takes hours
	@$(ROOT) true
	@MAPGOSSIP_SEED=$${MAPGOSSIP_SEED:-fresh} .ci/stages -k $(addprefix soak-,$(PARTS))

# sudo passes no variable on.
ROOTTEST = $(ROOT) MAPGOSSIP_NO_SKIP=$(NO_SKIP) MAPGOSSIP_SEED=$${MAPGOSSIP_SEED:-} $(GOTEST)

soak-packages:
	$(ROOTTEST) ./...

soak-race: # but for three packages that only read files and run programs built without the detector
	$(ROOTTEST) -race $$($(GO) list ./... | grep -vE '/test(/deploy|/upgrade)?$$')

soak-sockets:
	$(ROOTTEST) -tags realtime $$(git grep -l '^//go:build.* realtime' -- '*_test.go' | xargs dirname | sort -u | sed 's,^,./,')

soak-simulation: # test-bench has the 100 members of TestSimulation
	MAPGOSSIP_EXHAUSTIVE=1 $(GOTEST) -skip '^TestSimulation$$' ./node/... ./internal/ports
	$(ROOT) MAPGOSSIP_EXHAUSTIVE=1 $(GOTEST) -run '^TestDropsBesideRelease$$' ./test/upgrade

soak-explore: explore

soak-chaos-1:
	MAPGOSSIP_CHAOS=0-1000 $(GOTEST) -run '^TestChaos$$' ./test/chaos
	MAPGOSSIP_CHAOS=0-500 $(GOTEST) -run '^TestAutoscaler$$' ./test/chaos

soak-chaos-2:
	MAPGOSSIP_CHAOS=1000-2000 $(GOTEST) -run '^TestChaos$$' ./test/chaos
	MAPGOSSIP_CHAOS=500-1000 $(GOTEST) -run '^TestAutoscaler$$' ./test/chaos

soak-twins:
	MAPGOSSIP_CHAOS=2000 $(GOTEST) -run '^Test(Twins|TwinsWithLeftovers|NumberedTwin)$$' ./test/chaos

soak-planted:
	MAPGOSSIP_CHAOS_PLANTED=200 $(GOTEST) -v -run '^TestChaosPlanted$$' ./test/chaos

soak-fuzz: FUZZ = 20s
soak-fuzz: fuzz

# Three emulated hosts. The part hosts has every test that no other part names. With the tag realtime,
# an agent must stop in time (package overdue).
PROGRAM_HOSTS := ^(TestBalancers|TestDnsdist|TestGateways|TestKeepalived|TestXDPFilter)$$
soak-hosts:
	MAPGOSSIP_TRANSCRIPT= $(ROOTTEST) -tags e2e,realtime -skip '$(PROGRAM_HOSTS)|^TestChurn$$|^TestNative$$' ./test

soak-programs:
	$(ROOTTEST) -tags e2e -run '$(PROGRAM_HOSTS)' ./test

soak-scale:
	$(ROOTTEST) -v -tags e2e ./test/scale

soak-churn:
	$(ROOTTEST) -tags e2e -run '^TestChurn$$' ./test

soak-lab: test-lab demo
	$(ROOTTEST) -tags e2e -run '^TestNative$$' ./test

soak-nat: test-nat

soak-nat-fexit:
	$(ROOTTEST) -v -tags lab ./test/nat

soak-tutorial: test-tutorial

soak-page: test-page

soak-release: reproducible test-chart

soak-debian: test-host

soak-selinux: test-selinux

# Newer kubelets need a newer containerd than that of Debian 12.
KUBERNETES ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/mapgossip/kubernetes-1.34
soak-kubernetes:
	@for tool in containerd:containerd runc:runc bpftool:bpftool ip:iproute2 pgrep:procps openssl:openssl curl:curl jq:jq; do \
		command -v $${tool%%:*} >/dev/null || missing="$${missing:-} $${tool##*:}"; done; \
	if [ -n "$${missing:-}" ]; then \
		echo "installing$$missing: needed by the nodes of Kubernetes"; \
		$(INSTALL) $$missing >/dev/null; fi
	@test -x $(KUBERNETES)/bin/kubelet || { echo "installing Kubernetes from conda-forge into $(KUBERNETES), with micromamba"; \
		micromamba create -y -q -p $(KUBERNETES) -c conda-forge kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm etcd coredns; }
	$(ROOT) PATH="$(KUBERNETES)/bin:$$PATH" $(GO) -C test/kubernetes test -count=1 -timeout $(TIMEOUT) -v -tags cluster -run '^TestCluster$$'

soak-bench: test-bench
	CGO_ENABLED=0 $(GOTEST) -tags guest -exec '$(GO) run $(CURDIR)/test/cmd/labrun -kernel 6.12 --' \
		-run '^$$' -bench '^BenchmarkUpdate$$' -benchtime 1x ./mapwatch
	$(GOTEST) -tags lab -run '^$$' -bench . -benchtime 1x ./test/lab

# One part for each suite of test/cmd/kernels and each kernel.
soak-table-%:
	$(GO) run ./test/cmd/kernels -check -suites table -kernels $*

soak-hooks-%:
	$(GO) run ./test/cmd/kernels -suites hooks -kernels $*

soak-agents-%:
	$(GO) run ./test/cmd/kernels -suites agents -kernels $*

soak-conformance-%:
	$(GO) run ./test/cmd/kernels -suites conformance -kernels $*
