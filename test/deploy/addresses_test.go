package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestAddresses: if the kernel's BTF has no variables, the unit gives the agent the addresses that hooks need,
// and no others. On other kernels it gives none.
func TestAddresses(t *testing.T) {
	lines := setting(read(t, "deploy/systemd/mapgossip.service"), "ExecStartPre")
	i := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, "/proc/kallsyms") })
	if i < 0 {
		t.Fatal("no line reads /proc/kallsyms")
	}
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	const needed = "000000000001fb80 A __preempt_count\n000000000002ffc0 A bpf_prog_active\nffffffff9a329940 D __per_cpu_offset\n"
	write("kallsyms", "ffffffff9a000000 T _text\n"+needed+"ffffffff9a329948 r __ksymtab___per_cpu_offset\n")
	script := strings.TrimSuffix(strings.TrimPrefix(lines[i], "+-/bin/sh -c '"), "'")
	script = strings.NewReplacer("/proc/kallsyms", dir+"/kallsyms", "/run/mapgossip", dir+"/run", "/sys/kernel/btf", dir).Replace(script)
	for names, want := range map[string]string{"int\x00bpf_prog\x00": needed, "int\x00bpf_prog_active_x\x00": needed, "int\x00bpf_prog_active\x00": ""} {
		write("vmlinux", names)
		if err := os.RemoveAll(dir + "/run"); err != nil {
			t.Fatal(err)
		}
		if err := os.Mkdir(dir+"/run", 0o700); err != nil {
			t.Fatal(err)
		}
		run := exec.Command("/bin/sh", "-c", script)
		if out, err := run.CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("with the names %q: %v\n%s", names, err, out)
		}
		if got, _ := os.ReadFile(dir + "/run/kallsyms"); string(got) != want {
			t.Errorf("with the names %q: %q, want %q", names, got, want)
		}
	}
}
