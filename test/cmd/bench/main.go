//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/lab"
)

const (
	// role is an environment variable that says what a process of this program
	// does. It is empty for the process that the user starts. That one starts a
	// roleTable in its own network namespace, which starts the others.
	role        = "MAPGOSSIP_BENCH_ROLE"
	roleTable   = "table"
	roleProcess = "process"
	roleHooks   = "hooks" // measures hooks and prints what it found
)

// After timeout, the run is stopped because something hangs.
const timeout = 2 * time.Hour

// fullEntries is the size of a full run, for which the goals hold.
const fullEntries = 1_000_000

// options are what the flags say.
type options struct {
	run      *regexp.Regexp
	entries  uint64
	profiles string // folder, or none
}

func parse(args []string) (options, error) {
	var o options
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	pattern := flags.String("run", "", "measure only the rows whose name matches this `regexp`; -list names them")
	flags.Uint64Var(&o.entries, "entries", fullEntries, "how many `entries` a million are; the goals hold for 1000000")
	flags.StringVar(&o.profiles, "cpuprofile", "", "write CPU profiles of the two agents of row agents to this `folder`")
	list := flags.Bool("list", false, "name the rows and exit")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if *list {
		for _, r := range rows() {
			fmt.Println(r.name)
		}
		return o, flag.ErrHelp
	}
	var err error
	if o.run, err = regexp.Compile(*pattern); err != nil {
		return o, fmt.Errorf("flag -run: %w", err)
	}
	if o.entries < 20_000 {
		return o, fmt.Errorf("flag -entries %d: want at least 20000, or there is nothing to measure", o.entries)
	}
	return o, nil
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	err := run(ctx, os.Args[1:], os.Stdout)
	cancel()
	stop()
	switch {
	case err == nil || errors.Is(err, flag.ErrHelp):
		return
	case errors.Is(err, errRows):
	default:
		fmt.Fprintln(os.Stderr, "bench:", err)
	}
	os.Exit(1)
}

func run(ctx context.Context, args []string, out io.Writer) error {
	switch os.Getenv(role) {
	case roleProcess:
		return serve(os.Stdin, os.Stdout)
	case roleHooks:
		return serveHooks(out)
	}
	o, err := parse(args)
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("needs root: for BPF programs and a network namespace")
	}
	if os.Getenv(role) != roleTable {
		if err := fetch(ctx, o); err != nil {
			return err
		}
		return isolate(ctx, args)
	}
	if err := loopbackUp(); err != nil {
		return err
	}
	// Users' hosts have a BPF file system there, in which an agent saves its latest records.
	if _, err := mountBPFFS("/sys/fs/bpf"); err != nil { // It goes with the mount namespace.
		return err
	}
	return measure(ctx, o, out)
}

// fetch gets the programs of others that rows need, while there is a network.
func fetch(ctx context.Context, o options) error {
	if o.run.MatchString("hooks") {
		if err := withGuest(ctx, func(*lab.Host) error { return nil }); err != nil {
			return err
		}
	}
	if o.run.MatchString("serf") {
		if err := withSerf(ctx, func(string) error { return nil }); err != nil {
			return err
		}
	}
	if o.run.MatchString("counters") { // The release may need modules that this tree does not.
		if err := withPrograms(ctx, func(string, [2]string) error { return nil }); err != nil {
			return err
		}
	}
	if o.run.MatchString("redis") {
		if err := lab.Install(ctx, os.Stderr, redisProgram); err != nil {
			return err
		}
	}
	if !slices.ContainsFunc([]string{"latency", "busy", "conntrackd", "crash"}, o.run.MatchString) {
		return nil
	}
	if err := lab.Install(ctx, os.Stderr, "nft", "ip", "nsenter"); err != nil {
		return err
	}
	folder, err := os.MkdirTemp("", "mapgossip-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	_, err = conntrackdCommand(ctx, folder)
	return err
}

// isolate runs this program again in namespaces of its own, and with a temporary folder of its own. So
// an interrupted run leaves neither mounts nor the agents' state behind.
func isolate(ctx context.Context, args []string) error {
	folder, err := os.MkdirTemp("", "bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	c := exec.CommandContext(ctx, "/proc/self/exe", args...)
	c.Env = append(os.Environ(), role+"="+roleTable, "TMPDIR="+folder)
	c.Stdout, c.Stderr = os.Stdout, os.Stderr
	c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET, Unshareflags: unix.CLONE_NEWNS, Pdeathsig: unix.SIGTERM}
	err = c.Run()
	var exit *exec.ExitError
	if errors.As(err, &exit) && ctx.Err() == nil {
		return errRows // the process has printed the reason
	}
	return err
}
