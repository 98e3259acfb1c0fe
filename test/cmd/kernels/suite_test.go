//go:build linux

package main

import (
	"slices"
	"testing"
)

func mustRun(t *testing.T, suites ...string) (tests []string) {
	t.Helper()
	for _, suite := range suites {
		runs, err := testRuns(suite)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range runs {
			tests = append(tests, r.must...)
		}
	}
	slices.Sort(tests)
	return tests
}

// The gate runs every guest test, and so do the suites of the soak together.
func TestSuitesHaveEveryTest(t *testing.T) {
	t.Chdir("../../..")
	gate, soak := mustRun(t, suiteGate), mustRun(t, soakSuites...)
	if !slices.Equal(gate, soak) || !slices.Contains(gate, "TestCaptureOperations") || !slices.Contains(gate, "TestKernelRace") {
		t.Errorf("the gate has %q, the soak %q", gate, soak)
	}
	for name := range gateSamples {
		if !slices.Contains(gate, name) {
			t.Errorf("gateSamples names %s, which does not exist", name)
		}
	}
	if _, err := testRuns("hook"); err == nil {
		t.Error("a misspelled suite is accepted")
	}
}

// A test binary ends with 0 if its pattern matches nothing.
func TestVerify(t *testing.T) {
	const plain, sampled, subtest = "--- PASS: TestA (1s)\n", "--- PASS: TestKernelEcho (1s)\n", "    --- PASS: TestKernelEcho/fexit (1s)\n"
	const tooOld = "    a_test.go:7: needs Linux 6.7: this is 5.10.0\n"
	const skip = "    --- SKIP: TestA/b (0s)\n"
	r := sample("node", []string{"TestA", "TestKernelEcho"})
	for output, good := range map[string]bool{
		plain + sampled + subtest: true,
		"PASS\n":                  false,
		sampled + subtest:         false,
		plain + sampled:           false,
		plain + sampled + subtest + "--- SKIP: TestA/b (0s)\n": false,

		plain + sampled + subtest + tooOld + skip:        true,
		plain + sampled + subtest + tooOld + skip + skip: false,
	} {
		if err := r.verify(output); (err == nil) != good {
			t.Errorf("%q: %v", output, err)
		}
	}
}
