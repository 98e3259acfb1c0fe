package main

import (
	"bytes"
	"io"
	"strings"
	"testing"
)

func TestEmptyStandardInputIsNamed(t *testing.T) {
	for input, warnings := range map[string]int{"": 1, "192.0.2.1\n": 0} {
		var stderr bytes.Buffer
		w := &stdinWatch{Reader: strings.NewReader(input), stderr: &stderr}
		read, err := io.ReadAll(io.MultiReader(w, w))
		if err != nil || string(read) != input || strings.Count(stderr.String(), "only with -i") != warnings {
			t.Errorf("%q was read as %q (%v), with the warnings %q", input, read, err, &stderr)
		}
	}
}
