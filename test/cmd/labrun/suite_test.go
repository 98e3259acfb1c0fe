package main

import "testing"

func TestSuiteMustTestSomething(t *testing.T) {
	for output, tested := range map[string]bool{
		"--- PASS: TestA (1s)\n--- SKIP: TestB (0s)\nPASS\n":              true,
		"--- SKIP: TestA (0s)\nPASS\n":                                    false,
		"--- PASS: TestA (0s)\ntesting: warning: no tests to run\nPASS\n": false,
	} {
		if err := checkTested(output); (err == nil) != tested {
			t.Errorf("%q: %v", output, err)
		}
	}
}
