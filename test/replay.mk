# Exact replay builds test/chaos with an edited Go runtime: go doc ./test/cmd/overlay.
# Neither make test nor make check may depend on these rules, which work with one release of Go.

.PHONY: overlay replay

# Each toolchain and each version of the edits has its own folder, so that checkouts do not disturb each other.
OVERLAY_KEY = $(shell { $(GO) env GOROOT GOVERSION; cat test/cmd/overlay/edits.go; } | sha256sum | cut -c1-12)
OVERLAY_DIR = $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/mapgossip/overlay/$(OVERLAY_KEY)

# With these flags of go test, each story runs exactly. A rule that uses them needs the prerequisite overlay.
EXACT = -overlay '$(OVERLAY_DIR)/overlay.json'

overlay:
	@$(GO) run ./test/cmd/overlay -go '$(GO)' '$(OVERLAY_DIR)'

replay: overlay ## SEED=7 [STORY=twins] or FILE=transcript, [SCHEDULE=0]: the log of one story, the same bytes each time
	@$(GO) test -c -vet=off $(EXACT) -o bin/chaos.test ./test/chaos >&2
	@bin/chaos.test replay SEED='$(SEED)' STORY='$(STORY)' FILE='$(FILE)' SCHEDULE='$(SCHEDULE)'
