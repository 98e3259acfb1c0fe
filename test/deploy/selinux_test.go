//go:build host

package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/lab/kernels"
	"github.com/mapgossip/mapgossip/test/need"
)

const selinuxPackages = "systemd,systemd-sysv,dbus,kmod,bpftool,iproute2,keepalived,selinux-policy-default,policycoreutils"

// TestSELinux runs the unit and keepalived's files on a Debian that enforces its SELinux policy. That
// policy confines neither keepalived nor containers, so testdata/selinux.cil adds such domains.
func TestSELinux(t *testing.T) {
	need.Root(t)
	kernel, err := kernels.Fetch(t.Context(), hostKernel, "amd64", os.Stderr)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	debian := filepath.Join(dir, "debian")
	shell(t, "debootstrap", "--variant=minbase", "--include="+selinuxPackages, hostRelease, debian)
	build(t, root, filepath.Join(debian, "usr/local/bin/mapgossip"))
	put := writerBelow(t, debian)
	script := read(t, "test/deploy/testdata/selinux.sh")
	put("usr/local/bin/selinux.sh", script, 0o755)
	put("root/selinux.cil", read(t, "test/deploy/testdata/selinux.cil"), 0o644)
	put("etc/hostname", "host\n", 0o644)
	put("etc/systemd/system/test.service", "[Unit]\nWants=dbus.service\n[Service]\nExecStart=/bin/bash /usr/local/bin/selinux.sh\n", 0o644)
	put("etc/systemd/system/mapgossip.service", read(t, "deploy/systemd/mapgossip.service"), 0o644)
	put("etc/mapgossip/agent.yaml", "bind: 127.0.0.1\nhttp: unix:/run/mapgossip/http.sock\nstate-dir: /var/lib/mapgossip\n"+
		"maps: [{target: /sys/fs/bpf/flows, apply: takeover}]\n", 0o600)
	put("etc/keepalived/keepalived.conf", read(t, "deploy/keepalived/keepalived.conf"), 0o644)
	put("usr/libexec/keepalived/mapgossip.sh", read(t, "deploy/keepalived/mapgossip.sh"), 0o755)
	modules := filepath.Join(debian, "usr/lib/modules") // the policy lets the kernel load no other files
	shell(t, "install", append([]string{"-D", "-t", modules}, kernel.Modules...)...)

	// An initramfs has no labels, and labelling in the emulator would take minutes.
	disk, console, report := filepath.Join(dir, "disk"), filepath.Join(dir, "console"), filepath.Join(dir, "report")
	shell(t, "sh", "-c", "cd $1 && rm -rf usr/share/doc usr/share/locale usr/share/man var/cache/apt var/lib/apt/lists", "sh", debian)
	shell(t, "chroot", debian, "semodule", "--noreload", "--install", "/root/selinux.cil")
	shell(t, "unshare", "--mount-proc="+debian+"/proc", "chroot", debian, "setfiles", "-F", "-e", "/proc", "/etc/selinux/default/contexts/files/file_contexts", "/")
	shell(t, "mke2fs", "-q", "-t", "ext4", "-d", debian, disk, "1G")

	ctx, cancel := beforeDeadline(t)
	defer cancel()
	out, err := exec.CommandContext(ctx, lab.Emulator("amd64"), "-machine", "q35", "-cpu", "max,-cx16", "-accel", "tcg", "-m", "1024",
		"-nodefaults", "-no-user-config", "-no-reboot", "-display", "none",
		"-drive", "if=none,id=disk,format=raw,cache=unsafe,file="+disk, "-device", "nvme,serial=disk,drive=disk", "-kernel", kernel.Image,
		"-append", "console=ttyS0 panic=-1 oops=panic root=/dev/nvme0n1 rootwait rw mitigations=off security=selinux enforcing=1 systemd.unit=test.service quiet",
		"-serial", "file:"+console, "-serial", "file:"+report).CombinedOutput()
	text, _ := os.ReadFile(report)
	t.Logf("the steps:\n%s", text)
	if ok, steps := strings.Count("\n"+string(text), "\nok "), strings.Count(script, "\nexpect "); err != nil || ok != steps {
		said, _ := os.ReadFile(console)
		t.Errorf("%d of %d steps; the machine: %v %s\n%s", ok, steps, err, out, said)
	}
}
