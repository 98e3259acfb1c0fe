//go:build e2e

package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/mapgossip/mapgossip/test/lab"
)

// unpackDebian is lab.Unpack for a test.
func unpackDebian(t *testing.T, name, binary string) (folder, root string) {
	t.Helper()
	folder, root, err := lab.Unpack(t.Context(), t.Output(), t.TempDir(), name, binary)
	if err != nil {
		t.Fatal(err)
	}
	return folder, root
}

// copyFolder copies the files of a folder of this machine to a host.
func copyFolder(t *testing.T, h *lab.Host, from, to string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(from, "*"))
	if err != nil || len(files) == 0 {
		t.Fatalf("%s: %d files: %v", from, len(files), err)
	}
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err == nil {
			err = h.WriteFile(t.Context(), filepath.Join(to, filepath.Base(file)), content, 0o755)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
