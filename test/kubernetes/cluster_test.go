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
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// previousRelease is the commit of the release from which pods.sh upgrades.
const previousRelease = "f440f127"

// TestCluster follows deploy/kubernetes/README.md on a real API server, with the cluster's DNS and a pod network, and
// with a kubelet and containerd for each node, in namespaces of this machine. Each script of testdata gets a new
// cluster. The autoscalers are not there: nodes.sh does what they do.
func TestCluster(t *testing.T) {
	for _, program := range strings.Fields("etcd kube-apiserver kube-controller-manager kube-scheduler kubelet kubectl helm coredns " +
		"containerd ctr runc /usr/lib/cni/bridge busybox openssl bpftool ip bridge unshare nsenter pgrep curl jq git tar") {
		if _, err := exec.LookPath(program); err != nil {
			t.Fatalf("%v: 'make soak-kubernetes' installs it and runs this test", err)
		}
	}
	shared := t.TempDir()
	writeImages(t, shared)
	for _, script := range []string{"nodes", "pods"} {
		t.Run(script, func(t *testing.T) { runScript(t, "testdata/"+script+".sh", shared) })
	}
}

// writeImages writes the programs, the images and the files of the previous release into dir.
func writeImages(t *testing.T, dir string) {
	command := func(from string, args ...string) {
		c := exec.CommandContext(t.Context(), args[0], args[1:]...)
		c.Dir, c.Env = from, append(os.Environ(), "CGO_ENABLED=0")
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("%q: %v\n%s", args, err, out)
		}
	}
	build := func(name, from, source string) []byte {
		command(from, "go", "build", "-trimpath", "-o", filepath.Join(dir, name), source)
		return []byte(read(t, filepath.Join(dir, name)))
	}
	command("../..", "sh", "-c", `git archive --prefix=previous/ "$0" | tar -xC "$1"`, previousRelease, dir)
	path, _ := exec.LookPath("busybox") // TestCluster has found it.
	busybox := []byte(read(t, path))
	tools := func(more map[string][]byte) map[string][]byte {
		files := map[string][]byte{"bin/sh": busybox}
		for tool := range strings.FieldsSeq("rm sleep wget") {
			files["bin/"+tool] = busybox
		}
		maps.Copy(files, more)
		return files
	}
	writeImage(t, dir, "busybox:1.37", tools(nil), "/bin/sleep", "2147483647") // It is also the sandbox of each pod.
	writeImage(t, dir, "curlimages/curl:8.11.1", tools(map[string][]byte{"bin/curl": []byte("#!/bin/sh\nexec wget -qO \"$2\" \"$3\"\n")}))
	writeImage(t, dir, "registry.example/my-program:v0", tools(map[string][]byte{"firewall": build("firewall", "../..", "./test/cmd/firewall"),
		"firewall.o": []byte(read(t, "../cmd/bench/firewall_bpfel.o"))}), "/firewall", "-pin", "/run/bpf/flows")
	writeImage(t, dir, "registry.example/mapgossip:v0", map[string][]byte{"mapgossip": build("mapgossip", "../..", "./cmd/mapgossip")}, "/mapgossip")
	writeImage(t, dir, "registry.example/mapgossip:previous", map[string][]byte{"mapgossip": build("mapgossip-previous", filepath.Join(dir, "previous"), "./cmd/mapgossip")}, "/mapgossip")
}

func runScript(t *testing.T, script, shared string) {
	dir := t.TempDir()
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
		"bash", script, dir, chart, cgroup, shared)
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

// writeImage writes an image of executable files, as 'docker save' does. It has the PATH of deploy/Dockerfile.
func writeImage(t *testing.T, dir, tag string, files map[string][]byte, entrypoint ...string) {
	t.Helper()
	archive := func(files map[string][]byte) []byte {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for name, content := range files {
			if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}); err != nil {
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
	layer, path := archive(files), regexp.MustCompile(`PATH=\S+`).FindString(read(t, "../../deploy/Dockerfile"))
	config := encode(map[string]any{"architecture": "amd64", "os": "linux", "config": map[string]any{"Entrypoint": entrypoint, "Env": []string{path}},
		"rootfs": map[string]any{"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}}})
	manifest := encode([]any{map[string]any{"Config": "config.json", "RepoTags": []string{tag}, "Layers": []string{"layer.tar"}}})
	image := archive(map[string][]byte{"config.json": config, "layer.tar": layer, "manifest.json": manifest})
	if err := os.WriteFile(filepath.Join(dir, filepath.Base(tag)+".tar"), image, 0o600); err != nil {
		t.Fatal(err)
	}
}
