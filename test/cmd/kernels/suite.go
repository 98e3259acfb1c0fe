//go:build linux

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// The suites that a guest can run.
const (
	suiteTable       = "table"       // command ways
	suiteHooks       = "hooks"       // the tests of mapwatch and capture, but for conformanceTest
	suiteAgents      = "agents"      // the guest tests of node
	suiteConformance = "conformance" // conformanceTest
	suiteReader      = "reader"      // readerTests
	suiteGate        = "gate"        // every guest test, some with a sample of their subtests
)

// soakSuites together have every test.
var soakSuites = []string{suiteTable, suiteHooks, suiteAgents, suiteConformance}

const capturePackage = "mapwatch/internal/capture"

const conformanceTest = "TestHostConformanceByHooks"

// readerTests show that the reader of programs finds the same facts on a kernel. The suite hooks has them, too.
var readerTests = []string{"TestOrdinaryForms", "TestUsesOnAHardenedKernel", "TestUsesOfLongPrograms", "TestUsesOfExtensions", "TestUsesOfNewerKernels"}

// gateRunTests is the number of tests in one run of suiteGate. With short runs, its guests end at
// about the same time.
const gateRunTests = 3

// gateSamples are the subtests that suiteGate runs of tests that repeat their work for each map
// type and capture mode, as patterns of -test.run.
var gateSamples = map[string]string{
	conformanceTest:            `^fexit$/Captured$|^Upto|^Own|^Failures|^Shortcut|^PinsKill|^PinsUnreleased/^hash$`,
	"TestCatcherAccounting":    `^hash$`,
	"TestCaptureTypes":         `^(hash|array)$/^fexit$`,
	"TestCaptureEvictions":     `^fexit$`,
	"TestProgramWritesOfTypes": `^hash$`,
	"TestReplace":              `^hash$`,
	"TestKernelRace":           `^lru_hash$/^fexit$/^cpus=0,1$`,
	"TestKernelEcho":           `^fexit$`,
}

// testRun is one run of a package's test binary in a guest.
type testRun struct {
	pkg       string
	run, skip string   // patterns; empty: none
	must      []string // tests that must pass, and so must have run
	sampled   []string // of these: a subtest must pass, too
}

// binary returns the name of the test binary in a guest.
func (r testRun) binary() string { return filepath.Base(r.pkg) + ".test" }

// testRuns returns the runs of a suite; suiteTable has none.
func testRuns(suite string) ([]testRun, error) {
	var runs []testRun
	for _, pkg := range []string{capturePackage, "mapwatch", "node"} {
		tests, err := guestTests(filepath.Join(root, pkg))
		if err != nil {
			return nil, err
		}
		switch {
		case suite == suiteGate:
			for some := range slices.Chunk(tests, gateRunTests) {
				runs = append(runs, sample(pkg, some))
			}
		case suite == suiteHooks && pkg != "node":
			tests = slices.DeleteFunc(tests, func(name string) bool { return name == conformanceTest })
			runs = append(runs, testRun{pkg: pkg, skip: "WithoutBatches$|^" + conformanceTest + "$", must: tests}) // no hook is in the first
		case suite == suiteAgents && pkg == "node":
			runs = append(runs, testRun{pkg: pkg, run: "^(" + strings.Join(tests, "|") + ")$", must: tests})
		case suite == suiteReader:
			if pkg == "mapwatch" {
				runs = append(runs, testRun{pkg: pkg, run: "^(" + strings.Join(readerTests, "|") + ")$", must: readerTests})
			}
		case suite == suiteConformance && pkg == "mapwatch":
			runs = append(runs, testRun{pkg: pkg, run: "^" + conformanceTest + "$", must: []string{conformanceTest}})
		case !slices.Contains(soakSuites, suite):
			return nil, fmt.Errorf("there is no suite %q: use %s, %s or %s", suite, strings.Join(soakSuites, ", "), suiteReader, suiteGate)
		}
	}
	return runs, nil
}

// sample returns a run of suiteGate for guest tests of a package.
func sample(pkg string, tests []string) testRun {
	r := testRun{pkg: pkg, must: tests}
	var patterns []string
	for _, name := range tests {
		pattern := "^" + name + "$"
		if subtests, sampled := gateSamples[name]; sampled {
			pattern += "/(" + strings.ReplaceAll(subtests, "/", ")/(") + ")"
			r.sampled = append(r.sampled, name)
		}
		patterns = append(patterns, pattern)
	}
	r.run = strings.Join(patterns, "|")
	return r
}

var testFunc = regexp.MustCompile(`(?m)^func (Test\w+)\(t \*testing\.T\)`)

// guestTests returns the tests in a folder that only guests run. A new one is thus in the gate by
// itself.
func guestTests(folder string) ([]string, error) {
	files, err := filepath.Glob(filepath.Join(folder, "*_guest_test.go"))
	if err != nil {
		return nil, err
	}
	var tests []string
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for _, found := range testFunc.FindAllSubmatch(text, -1) {
			tests = append(tests, string(found[1]))
		}
	}
	if len(tests) == 0 {
		return nil, fmt.Errorf("%s has no guest tests: run this command in the module's root", folder)
	}
	return tests, nil
}

// needsNewerKernel matches the reason with which need.Kernel skips a test. The newer kernels run that test.
var needsNewerKernel = regexp.MustCompile(`: needs Linux \d+\.\d+: this is `)

// verify returns an error unless the output of -test.v shows that the run has tested what it was
// meant to.
func (r testRun) verify(output string) error {
	skipped := strings.Count(output, "--- SKIP")
	excused := len(needsNewerKernel.FindAllString(output, -1))
	if skipped > excused {
		return fmt.Errorf("a test of %s was skipped", r.pkg)
	}
	for _, name := range r.must {
		if !strings.Contains(output, "--- PASS: "+name+" (") {
			return fmt.Errorf("%s did not pass", name)
		}
	}
	for _, name := range r.sampled {
		depth := strings.Count(gateSamples[name], "/") + 1
		if !regexp.MustCompile(fmt.Sprintf(`--- PASS: %s(/[^/ ]+){%d}`, name, depth)).MatchString(output) {
			return fmt.Errorf("the sample of %s has no subtest: correct gateSamples", name)
		}
	}
	return nil
}
