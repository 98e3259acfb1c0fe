// Command labrun boots one guest (package test/lab), runs one program of this
// machine in it, and shuts it down:
//
//	go run ./test/cmd/labrun -kernel 6.1 -preempt full -- ./capture.test -test.v -test.run Burst
//
// The guest has the program as /lab/NAME. The program must be static (build Go
// programs with CGO_ENABLED=0), and its architecture becomes the guest's. It
// runs as root in /, with MAPGOSSIP_NO_SKIP=1 and an empty standard input.
// Guests of this machine's architecture also have busybox's shell and tools. A
// name without a slash that is no file here means a program of the guest ("sh",
// "dmesg"). labrun builds what the guest itself needs, so run it inside the
// module.
//
// With -suite, the program is a test binary from go test -exec, which 'make TARGET HOOKS=1' sets up.
// The tests run in a copy of their folder, with the agents and tools that suite.go lists. The
// guest's clock counts instructions, so their waits hold on a busy machine.
//
// Standard output and error are the program's. Messages of the lab also go to
// standard error. The exit status is the program's, or 128 plus the number of
// the signal that ended it. It is 125 if the guest did not start the program or
// went down, and 2 for a wrong command line. "go run" exits with 1 for all of
// these, and prints the status.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/mapgossip/mapgossip/test/lab"
)

const (
	statusUsage = 2
	statusLab   = 125 // as in env(1) and timeout(1)
	statusBase  = 128 // plus the signal's number
)

func main() {
	r, err := parse(os.Args[1:], os.Stderr)
	if err != nil {
		if !errors.Is(err, flag.ErrHelp) {
			fmt.Fprintln(os.Stderr, "labrun:", err)
		}
		os.Exit(statusUsage)
	}
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	_ = os.Unsetenv("MAPGOSSIP_LAB") // labrun always needs a guest
	err = r.run(ctx, os.Stdout, os.Stderr)
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "labrun:", err)
	}
	os.Exit(status(err))
}

// runs describes one run of one program.
type runs struct {
	host    lab.HostConfig
	files   map[string]string // as lab.Config.Files
	tools   []string          // as lab.Config.Programs
	folders []string          // as lab.Config.Folders
	argv    []string
	dir     string
	env     []string
	timeout time.Duration
	console bool
	suite   bool
}

// list is a flag that can be given several times.
type list []string

func (l *list) String() string     { return strings.Join(*l, " ") }
func (l *list) Set(s string) error { *l = append(*l, s); return nil }

func parse(arguments []string, stderr io.Writer) (runs, error) {
	r := runs{host: lab.HostConfig{Name: "guest"}, files: make(map[string]string)}
	var files, env, tools list
	f := flag.NewFlagSet("labrun", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.Usage = func() {
		fmt.Fprint(stderr, "usage: labrun [flags] -- PROGRAM [ARGUMENT…]\n\nBoots a guest of PROGRAM's architecture, runs PROGRAM in it, and exits as PROGRAM did.\n\n")
		f.PrintDefaults()
	}
	f.StringVar(&r.host.Kernel, "kernel", "6.12", "`series` of Debian's kernel: 5.10, 6.1, 6.12, 6.18, … or newest")
	f.StringVar((*string)(&r.host.Preempt), "preempt", "", "none, voluntary, full or lazy (default: the kernel's own)")
	f.StringVar((*string)(&r.host.Lockdown), "lockdown", "", "integrity or confidentiality (default: none)")
	f.IntVar(&r.host.CPUs, "cpus", 2, "`number` of CPUs")
	f.IntVar(&r.host.MemoryMB, "memory", 768, "memory in `MB`")
	f.DurationVar(&r.timeout, "timeout", time.Hour, "limit on all of it, from boot to end")
	f.BoolVar(&r.console, "console", false, "print the guest's console at the end")
	f.BoolVar(&r.suite, "suite", false, "PROGRAM tests the package in the working directory, and its agents must get hooks")
	f.Var(&env, "env", "`KEY=value` for the program; may be repeated")
	f.Var(&files, "file", "`FILE` of this machine, or NAME=FILE, to put into /lab; may be repeated")
	f.Var(&tools, "tool", "`program` of this machine to have in the guest, with its libraries (bpftool); may be repeated")
	if err := f.Parse(arguments); err != nil {
		return r, err
	}
	if f.NArg() == 0 {
		f.Usage()
		return r, errors.New("no program given")
	}
	r.argv, r.env, r.tools = f.Args(), append([]string{"MAPGOSSIP_NO_SKIP=1"}, env...), tools
	r.host.Arch = runtime.GOARCH
	program := r.argv[0]
	if _, err := os.Stat(program); err == nil {
		r.argv[0] = "/lab/" + filepath.Base(program)
		r.files[r.argv[0]] = program
		arch, err := architectureOf(program)
		if err != nil {
			return r, err
		}
		if arch != "" {
			r.host.Arch = arch
		}
	} else if strings.Contains(program, "/") {
		return r, err
	}
	if r.host.Arch == runtime.GOARCH { // this machine's programs run there
		r.tools = append([]string{"busybox"}, r.tools...)
	}
	for _, word := range files {
		name, local, found := strings.Cut(word, "=")
		if !found {
			name, local = filepath.Base(word), word
		}
		r.files[path.Join("/lab", name)] = local
	}
	return r, nil
}

// run returns nil or an error. If the program itself failed, it is a
// *lab.ExitError.
func (r runs) run(ctx context.Context, stdout, stderr io.Writer) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, r.timeout, fmt.Errorf("not done within %v", r.timeout))
	defer cancel()
	if r.suite {
		scratch, err := os.MkdirTemp("", "mapgossip-suite-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(scratch)
		if err := r.addSuite(ctx, scratch); err != nil {
			return err
		}
	}
	if err := lab.Install(ctx, stderr, append([]string{lab.Emulator(r.host.Arch)}, r.tools...)...); err != nil {
		return err
	}
	l, err := lab.New(ctx, lab.Config{
		Hosts: []lab.HostConfig{r.host}, Mode: lab.Guests, Files: r.files, Programs: r.tools,
		Folders: r.folders, Progress: stderr,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	h := l.Host(r.host.Name)
	if r.console {
		defer func() {
			b, readErr := os.ReadFile(h.ConsolePath())
			fmt.Fprintf(stderr, "console:\n%s\n", b)
			err = errors.Join(err, readErr)
		}()
	}
	c := h.Command(ctx, r.argv...)
	c.Dir, c.Env, c.Stdout, c.Stderr = r.dir, r.env, stdout, stderr
	var output strings.Builder
	if r.suite {
		c.Stdout = io.MultiWriter(stdout, &output)
		c.Stderr = c.Stdout
	}
	begin := time.Now()
	if err = c.Run(); err == nil && r.suite {
		err = checkTested(output.String())
	}
	fmt.Fprintf(stderr, "ran %.1f s\n", time.Since(begin).Seconds())
	return err
}

func status(err error) int {
	var exit *lab.ExitError
	switch {
	case err == nil:
		return 0
	case !errors.As(err, &exit):
		return statusLab
	case exit.Signal != 0:
		return statusBase + int(exit.Signal)
	}
	return exit.Code
}
