//go:build cluster

package kubernetes

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestCluster follows deploy/kubernetes/README.md on a real API server, with the cluster's DNS, and
// with a kubelet and containerd for each node, in namespaces of this machine.
// testdata/steps.sh has the steps. The autoscalers are not there: the steps do what they do.
func TestCluster(t *testing.T) {
	for _, program := range strings.Fields("etcd kube-apiserver kube-controller-manager kube-scheduler kubelet kubectl helm coredns " +
		"containerd ctr runc openssl bpftool ip bridge unshare nsenter pgrep curl jq") {
		if _, err := exec.LookPath(program); err != nil {
			t.Fatalf("%v: 'make soak-kubernetes' installs it and runs this test", err)
		}
	}
	dir := t.TempDir()
	sleeper := filepath.Join(dir, "sleeper.go")
	if err := os.WriteFile(sleeper, []byte("package main\n\nimport \"time\"\n\nfunc main() { time.Sleep(1 << 62) }\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	// The sandbox of a pod only has to live.
	writeImage(t, dir, "sandbox", "registry.example/sandbox:v0", sleeper, ".")
	writeImage(t, dir, "mapgossip", "registry.example/mapgossip:v0", "./cmd/mapgossip", "../..")

	chart, err := filepath.Abs(folder)
	if err != nil {
		t.Fatal(err)
	}
	// Cgroups outlast the namespaces, so the test must live to remove them.
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if deadline, has := t.Deadline(); has {
		ctx, stop = context.WithDeadline(ctx, deadline.Add(-cleanupTime))
		defer stop()
	}
	cgroup := "mapgossip-test-" + rand.Text()
	defer removeCgroups(t, cgroup)
	steps := exec.CommandContext(ctx, "unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "--uts", "--ipc", "--kill-child",
		"bash", "testdata/steps.sh", dir, chart, cgroup)
	steps.Stdout = t.Output()
	steps.Stderr = steps.Stdout
	if err := steps.Run(); err != nil {
		t.Error(err)
		logs, _ := filepath.Glob(filepath.Join(dir, "*.log"))
		for _, name := range logs {
			text, _ := os.ReadFile(name)
			t.Logf("%s:\n%s", filepath.Base(name), text[max(0, len(text)-2000):])
		}
	}
}

// cleanupTime is how long killed processes may take to leave their cgroups.
const cleanupTime = time.Minute

// removeCgroups removes the cgroups that have the name in their path.
func removeCgroups(t *testing.T, name string) {
	var dirs []string
	_ = filepath.WalkDir("/sys/fs/cgroup", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && strings.Contains(path, name) { // those of others come and go
			dirs = append(dirs, path)
		}
		return nil
	})
	end := time.Now().Add(cleanupTime)
	for _, dir := range slices.Backward(dirs) {
		err := syscall.Rmdir(dir)
		for ; errors.Is(err, syscall.EBUSY) && time.Now().Before(end); err = syscall.Rmdir(dir) {
			time.Sleep(100 * time.Millisecond)
		}
		if err != nil {
			t.Errorf("remove cgroup %s: %v", dir, err)
		}
	}
}

// writeImage builds a program and writes an image that has nothing else, as 'docker save' does.
func writeImage(t *testing.T, dir, name, tag, source, from string) {
	t.Helper()
	program := filepath.Join(dir, name)
	build := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-o", program, source)
	build.Dir, build.Env = from, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", name, err, out)
	}
	content, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	archive := func(files ...any) []byte { // name, content and so on
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for i := 0; i < len(files); i += 2 {
			content := files[i+1].([]byte)
			if err := w.WriteHeader(&tar.Header{Name: files[i].(string), Mode: 0o755, Size: int64(len(content))}); err != nil {
				t.Fatal(err)
			}
			_, _ = w.Write(content) // to memory
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	encode := func(v any) []byte {
		text, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	layer := archive(name, content)
	config := encode(map[string]any{"architecture": "amd64", "os": "linux", "config": map[string]any{"Entrypoint": []string{"/" + name}},
		"rootfs": map[string]any{"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}}})
	manifest := encode([]any{map[string]any{"Config": "config.json", "RepoTags": []string{tag}, "Layers": []string{"layer.tar"}}})
	if err := os.WriteFile(program+".tar", archive("config.json", config, "layer.tar", layer, "manifest.json", manifest), 0o600); err != nil {
		t.Fatal(err)
	}
}
