# The targets need git, make and Go. One that needs more reports what is missing.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := build

# VERSION overrides the version that .ci/version derives from git.
VERSION ?=
# -funcalign=16 saves 0.5 MB of padding between functions.
LDFLAGS = -s -w -funcalign=16 -X main.version=$(or $(shell .ci/version '$(VERSION)'),$(error cannot determine the version))
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
GOVULNCHECK := golang.org/x/vuln/cmd/govulncheck@v1.10.0
ACTIONLINT := github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
SECONDS ?= 5
CASES ?= 20000
SEED ?= 1
FAULTS ?= 200
# Builds, tests and checks use the same flags, so that they share the build cache. The linker
# would discard debug information, so the compiler does not write any.
export GOFLAGS += $(shell cat .ci/goflags)
export CGO_ENABLED ?= 0

.PHONY: build bin/hello demo test test-all test-hosts race-build race e2e emulated storage-sandbox storage-chaos soak soak-growth screenshot churn chaos bench bench-compare bench-failover check vulncheck check-workflows fuzz properties cross release clean FORCE

build: ## bin/cluster
	go build -ldflags '$(LDFLAGS)' -o bin/cluster ./cmd/cluster

bin/cluster-linux-%: FORCE ## the agent for another host, such as bin/cluster-linux-arm64
	GOOS=linux GOARCH=$* go build -ldflags '$(LDFLAGS)' -o $@ ./cmd/cluster

bin/hello: ## the example service, statically linked to run alone in a container
	go build -ldflags '-s -w' -o $@ ./examples/hello

demo: build bin/hello ## runs a three-node cluster through a deployment, a failover and an update
	examples/demo.sh

# CONTRIBUTING.md describes the test tiers. These variables apply to test, race, e2e and properties:
#   RUN, SKIP    patterns for `go test -run` and `-skip`; a RUN that matches no test is an error
#   PACKAGES     the packages to test
#   FLAGS        other flags of `go test`
#   EVENTS       a file that keeps the JSON output
CACHED_GOTEST = go run ./e2e/internal/cmd/testreport -events $(or $(EVENTS),/dev/null) go test -vet=off -run '$(value RUN)' -skip '$(value SKIP)'
# Either flag turns Go's result cache off.
GOTEST = $(CACHED_GOTEST) -count=1 -shuffle=on
BINARIES := CLUSTER_BIN=$(CURDIR)/bin/cluster HELLO_BIN=$(CURDIR)/bin/hello
# QUICK packages compile soonest, so that an empty cache gives results early. The LONG ones start
# next, and the others fill the time in which they wait.
QUICK := . ./cluster/... ./scheduler/...
LONG := ./agent ./agent/work ./agent/supervise ./driver/docker ./server ./cmd
# With -short, rapid divides its checks by 5 and its steps by 2. This restores its defaults.
FULL_PROPERTIES := RAPID_CHECKS=500 RAPID_STEPS=60
# `make test` leaves out the tests that call testhost.Slow, unless RUN selects the tests.
SKIP_SLOW = $(if $(value RUN),,CLUSTER_SKIP_SLOW=1)
# The packages that drive real agents or kernels are not tested with the race detector.
E2E := ./e2e ./e2e/fleet ./e2e/bench/scale
RACED = $$(go list $(LONG) ./... | grep -vxF "$$(go list $(E2E) ./e2e/conformance ./e2e/emulated ./e2e/hosts ./e2e/soak)")

test: ## the tests that need neither root nor extra software, if their inputs have changed
	@echo "Running the fast tier. Slow, root, Docker, race and end-to-end tests are left out: see CONTRIBUTING.md."
	@$(FULL_PROPERTIES) $(SKIP_SLOW) $(CACHED_GOTEST) -short -p 5 -parallel 8 -timeout 15m $(or $(PACKAGES),$(QUICK) $(LONG) ./...) $(FLAGS)

test-all: ## .ci/run and the slow tests that it leaves out; needs root
	.ci/run -all

test-hosts: ## Debian hosts with systemd, cgroup v2 and AppArmor, and arm64; needs root
	.ci/run -hosts

race-build:
	CGO_ENABLED=1 go list -race -export -test $(or $(PACKAGES),$(RACED)) >/dev/null

race: ## the package tests with the race detector, including those that need root or Docker
	CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(GOTEST) -race -p 3 -parallel 4 -timeout 40m $(or $(PACKAGES),$(RACED)) $(FLAGS)

e2e: build bin/hello ## real binaries, processes and containers
	$(BINARIES) $(GOTEST) -parallel 6 -timeout 60m $(or $(PACKAGES),$(E2E)) $(FLAGS)

emulated: ## task isolation tests on an emulated Debian kernel; slow without FLAGS=-kvm; RUN=/STEP runs one
	$(GOTEST) -timeout 4h -v ./e2e/emulated -all $(FLAGS)

storage-sandbox: build ## keeps a cluster with DRBD for an hour, for experiments from a shell; needs root
	$(BINARIES) go test -count=1 -vet=off -timeout 0 -v ./e2e/hosts -run '^TestStorageSandbox$$' -sandbox.time 1h $(FLAGS)

storage-chaos: build ## injects FAULTS random faults, from SEED, into a replicated volume on DRBD; needs root
	$(BINARIES) go test -count=1 -vet=off -timeout 0 -v ./e2e/hosts -run '^TestStorageChaos$$' -chaos.seed $(SEED) -chaos.faults $(FAULTS) $(FLAGS)

soak: OPERATIONS = 3000
soak: FAULTS = $$(($(OPERATIONS) / 10))
soak: ## runs OPERATIONS random commands, from SEED, through FAULTS faults and steps of the clocks; needs root
	$(if $(EVENTS),$(GOTEST),go test -count=1 -vet=off -v) -timeout 0 ./e2e/soak -soak.seed $(SEED) -soak.operations $(OPERATIONS) -soak.faults $(FAULTS) $(FLAGS)

soak-growth: DEPLOYMENTS = 3000
soak-growth: ## checks that memory and the data directory level off through DEPLOYMENTS deployments; needs root
	go test -count=1 -vet=off -timeout 0 -v ./e2e/soak -run '^TestGrowthLevelsOff$$' -soak.deployments $(DEPLOYMENTS) $(FLAGS)

screenshot: build bin/hello ## regenerates docs/guides/web-ui.png; needs chromium
	$(BINARIES) $(GOTEST) -v ./e2e -run '^TestWebUI$$/^TestPages$$'
	cp bin/screenshots/interface.png docs/guides/web-ui.png

churn: build bin/hello ## checks the event stream while servers are killed, for SECONDS
	$(BINARIES) $(GOTEST) -timeout 0 -v ./e2e -run '^TestEventStreamSurvivesServerLoss$$' -events.time $(SECONDS)s

chaos: build bin/hello ## runs a database through random failures for SECONDS, and prints how to repeat the run
	$(BINARIES) $(GOTEST) -timeout 0 -v ./e2e -run '^TestVolumeDataSurvivesFailures$$' -data.time $(SECONDS)s $(FLAGS)

# The modules with third-party programs take minutes to compile: `make test-all` checks them.
MODULES ?= . .ci/platforms examples/script e2e/nomadapi e2e/browser

check: ## format, vet and staticcheck, tests included
	test -z "$$(gofmt -l .)" || { gofmt -l .; exit 1; }
	staticcheck=$$(.ci/tool $(STATICCHECK)); \
	for module in $(MODULES); do ( \
		[ $$module != examples/script ] || export GOWORK=$(CURDIR)/.ci/example.work; \
		cd $$module && go vet ./... && "$$staticcheck" ./...); \
	done
	GOWORK=off go list -C examples/script -deps -test >/dev/null # checks that its go.mod is complete

vulncheck: ## reports the known vulnerabilities that the binary can reach; needs the network
	"$$(.ci/tool $(GOVULNCHECK))" $(FLAGS) ./cmd/cluster

check-workflows: ## checks the GitHub workflows with actionlint
	"$$(.ci/tool $(ACTIONLINT))" .github/workflows/*.yml

cross: ## type-checks the code for the other platforms
	go run ./.ci/platforms linux/arm64 linux/arm darwin/arm64 windows/amd64

fuzz: ## runs each fuzz target for SECONDS
	.ci/fuzz $(SECONDS)

PROPERTY_PACKAGES = $$(grep -rl --include='*_test.go' 'rapid\.Check(' . | xargs -n1 dirname | sort -u)

properties: ## property tests with CASES new cases each; run it after changing decision code
	RAPID_CHECKS=$(CASES) $(GOTEST) -timeout 0 $(or $(PACKAGES),$(PROPERTY_PACKAGES)) $(FLAGS)

bench: build bin/hello ## prints benchmark results
	.ci/bench

bench-compare: build ## compares the headline benchmarks with those of the commit REV
	.ci/bench-compare '$(REV)'

bench-failover: build bin/hello ## failover times, on hosts made of network namespaces; needs root. FLAGS="-runs 3 -rows leader,client"
	go build -o bin/failover ./e2e/bench/failover
	bin/failover $(FLAGS)

.PHONY: bench-scale
bench-scale: build ## three servers with thousands of simulated nodes; FLAGS=-h lists the rows
	go build -o bin/scale ./e2e/bench/scale
	bin/scale $(FLAGS)

release: ## dist/: binaries, packages, install.sh, notices and checksums, signed with the file RELEASE_KEY
	RELEASE_KEY='$(patsubst ~/%,$(HOME)/%,$(RELEASE_KEY))' .ci/release $(VERSION)

clean:
	rm -rf bin dist
