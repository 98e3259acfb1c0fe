// Package stage prepares a lab with everything that runs on its hosts: the
// agent, the tool labmap and the XDP program. The demo and the end-to-end tests
// use it.
package stage

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
)

// The XDP program of the demo and of the tests. They pin its hash map before
// they load it.

//go:generate clang-14 -O2 -g -target bpf -mcpu=v3 -Wall -Wextra -Werror -idirafter /usr/include/x86_64-linux-gnu -fdebug-compilation-dir=. -c bpf/flows.bpf.c -o flows.bpf.o
//go:generate llvm-strip-14 -g flows.bpf.o

//go:embed flows.bpf.o
var flows []byte

// The firewall of the test of failovers.

//go:generate clang-14 -O2 -g -target bpf -mcpu=v3 -Wall -Wextra -Werror -idirafter /usr/include/x86_64-linux-gnu -fdebug-compilation-dir=. -c bpf/firewall.bpf.c -o firewall.bpf.o
//go:generate llvm-strip-14 -g firewall.bpf.o

//go:embed firewall.bpf.o
var firewall []byte

// Kernels returns the kernel series of the hosts in every end-to-end test and
// in the demo, one for each host.
func Kernels() []string { return []string{"6.1", "6.12", "6.18"} }

// Host returns the name and kernel of host i.
func Host(i int) lab.HostConfig {
	return lab.HostConfig{Name: []string{"alpha", "beta", "gamma"}[i], Kernel: Kernels()[i]}
}

// Keyring is the path of the key that all hosts have.
const Keyring = "/lab/keyring"

// Files builds into folder what runs on hosts, and returns it for lab.Config.
func Files(ctx context.Context, folder string, progress io.Writer) (map[string]string, error) {
	files := map[string]string{Keyring: filepath.Join(folder, "keyring")}
	if err := os.WriteFile(files[Keyring], []byte(agenttest.KeyLine), 0o600); err != nil {
		return nil, err
	}
	for name, object := range map[string][]byte{"flows.bpf.o": flows, "firewall.bpf.o": firewall} {
		path := filepath.Join(folder, name)
		if err := os.WriteFile(path, object, 0o644); err != nil {
			return nil, err
		}
		files["/lab/"+name] = path
	}
	for name, pkg := range map[string]string{
		"mapgossip": "github.com/mapgossip/mapgossip/cmd/mapgossip",
		"labmap":    "github.com/mapgossip/mapgossip/test/cmd/labmap",
	} {
		binary := filepath.Join(os.Getenv(agenttest.ProgramsVariable), name)
		if os.Getenv(agenttest.ProgramsVariable) == "" {
			binary = filepath.Join(folder, name)
			fmt.Fprintf(progress, "building %s\n", name)
			if err := lab.Build(ctx, binary, pkg); err != nil {
				return nil, err
			}
		}
		files["/lab/"+name] = binary
	}
	return files, nil
}

// Open installs missing programs, builds, and starts a lab of hosts. extra are
// further files for the hosts.
func Open(ctx context.Context, folder string, progress io.Writer, extra map[string]string, hosts ...lab.HostConfig) (*lab.Lab, error) {
	programs := []string{"bpftool", "setpriv", "busybox", "ip", "nsenter", "unshare"}
	if err := lab.Install(ctx, progress, programs...); err != nil {
		return nil, err
	}
	files, err := Files(ctx, folder, progress)
	if err != nil {
		return nil, err
	}
	maps.Copy(files, extra)
	return lab.New(ctx, lab.Config{Hosts: hosts, Files: files, Programs: programs, Progress: progress})
}
