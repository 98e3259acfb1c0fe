// Command programs measures suggest and rehearse with programs that people run, on two hosts of
// which the first dies:
//
//	go run ./test/cmd/programs -objects DIR [PROGRAM…]
//
// DIR has their BPF objects, built from the sources of their authors: see test/cmd/replay, which
// knows how each is loaded and used, and 'replay list' for the names. Without PROGRAM, all that DIR
// has are tried.
//
// In a run, both hosts load the program and start an agent. Connections begin at the active host,
// half of them before the agents start. The standby is asked "mapgossip rehearse". Then the active
// host loses power, and the standby gets the next packet of each connection. The hosts have been up
// for different times, and their interfaces have other indexes.
//
// Only the maps that the program's own loader pins have pins, and the agents have the capabilities
// of the systemd unit. Commands run as root. If the hosts share a kernel, each agent gets its
// host's IDs in place of name: targets (targets.go).
//
// Each program has these runs:
//
//   - With the unchanged output of "mapgossip suggest", in each of the variants.
//   - If rehearse did not say yes, with the first answer to each of its questions (answers.go).
//     Each answer must pass "agent --check" and a reload of the running agents.
//   - If the answers led to yes, with newly loaded maps and agents that start with the answers.
//     Elements from before the reload could hide a wrong answer.
//   - With single lines removed from a configuration that got yes and kept all connections.
//
// The command prints a row for each program, and the totals. It fails if a run could not be made, if an
// agent refused an answer, if the rehearsals of one run disagree, or if rehearse said yes and a
// connection was lost. With MAPGOSSIP_LAB=native, hosts are namespaces, and many runs fit on a machine.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/stage"
)

func main() {
	m := measurement{}
	flag.StringVar(&m.objects, "objects", "", "`folder` with the BPF objects")
	flag.DurationVar(&m.watch, "watch", 30*time.Second, "how long suggest watches")
	flag.DurationVar(&m.together, "together", 15*time.Second, "how long all connections go on at the active host before it dies")
	flag.IntVar(&m.connections, "connections", 50, "`number` of connections")
	flag.IntVar(&m.removals, "removals", 4, "`number` of lines of a working configuration to remove, one in each run")
	flag.IntVar(&m.rehearsals, "rehearsals", 1, "`number` of rehearsals in a row before each failover, which must agree")
	flag.StringVar(&m.only, "variants", "", "`names` of the variants to run, with commas: plain, standby-first, quiet, late-ipv6 (default: all)")
	flag.IntVar(&m.parallel, "parallel", 1, "`number` of runs at a time")
	flag.StringVar(&m.capture, "capture", "auto", "the agents' `mode` of capture")
	flag.StringVar(&m.maps, "maps", "", "`file` with a configuration to use instead of what suggest prints (default: none)")
	flag.StringVar(&m.keep, "keep", "", "`folder` for the configurations, what rehearse said and the agents' logs (default: none)")
	flag.BoolVar(&m.takeover, "takeover", false, "let the second host stand by until the first one dies, with suggest --apply takeover")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := m.run(ctx, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "programs:", err)
		stop()
		os.Exit(1)
	}
}

// settings are the flags.
type settings struct {
	objects, keep, maps, capture, only          string
	watch, together                             time.Duration
	connections, removals, rehearsals, parallel int
	takeover                                    bool
}

// measurement hands runs to pairs of hosts, and collects the results.
type measurement struct {
	settings
	variants []variant
	idle     chan *pair

	mu      sync.Mutex
	results []result
}

// variant is an ordinary difference between two failovers.
type variant struct {
	name         string
	quiet        bool // no packet passes while suggest watches
	ipv6         bool // the connections that begin after the agents are of IPv6, which suggest has not seen
	standbyFirst bool // the standby's agent starts first
	standbyOlder bool // the standby has been up for longer than the active host, instead of shorter
}

func variants() []variant {
	return []variant{
		{name: "plain"},
		{name: "standby first", standbyFirst: true, standbyOlder: true},
		{name: "quiet", quiet: true, standbyOlder: true},
		{name: "late IPv6", ipv6: true, standbyOlder: true},
	}
}

// chosenVariants returns the variants of the flag -variants.
func chosenVariants(names string) ([]variant, error) {
	all := variants()
	if names == "" {
		return all, nil
	}
	var chosen []variant
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(all, func(v variant) bool { return strings.EqualFold(v.name, strings.ReplaceAll(name, "-", " ")) })
		if i < 0 {
			return nil, fmt.Errorf("no variant is named %q: see -help", name)
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

func (m *measurement) run(ctx context.Context, names []string) (err error) {
	if m.objects == "" || m.parallel < 1 || m.rehearsals < 1 || m.connections < 2 {
		return errors.New("give -objects, at least one run at a time, one rehearsal and two connections: see 'go doc ./test/cmd/programs'")
	}
	if m.variants, err = chosenVariants(m.only); err != nil {
		return err
	}
	folder, err := os.MkdirTemp("", "mapgossip-programs-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	files, err := m.files(ctx, folder)
	if err != nil {
		return err
	}
	known, err := exec.CommandContext(ctx, files["/lab/replay"], "list").Output()
	if err != nil {
		return err
	}
	ipv6, all := make(map[string]bool), len(names) == 0
	for line := range strings.Lines(string(known)) {
		words := strings.Fields(line)
		ipv6[words[0]] = slices.Contains(words, "ipv6")
		if all && files["/lab/objects/"+words[1]] != "" {
			names = append(names, words[0])
		}
	}
	m.idle = make(chan *pair, m.parallel)
	for range m.parallel {
		p, err := openPair(ctx, m.settings, folder, files)
		if err != nil {
			return err
		}
		defer p.lab.Close()
		m.idle <- p
	}
	var programs sync.WaitGroup
	for _, name := range names {
		programs.Go(func() { m.program(ctx, name, ipv6[name]) })
	}
	if programs.Wait(); ctx.Err() != nil {
		return ctx.Err()
	}
	return summarize(os.Stdout, names, m.variants, m.results)
}

// files builds the programs once for all pairs, and returns what hosts need beside those of package
// stage.
func (m *measurement) files(ctx context.Context, folder string) (map[string]string, error) {
	if os.Getenv(agenttest.ProgramsVariable) == "" {
		if _, err := stage.Files(ctx, folder, os.Stderr); err != nil {
			return nil, err
		}
		if err := lab.Build(ctx, filepath.Join(folder, "replay"), "github.com/mapgossip/mapgossip/test/cmd/replay"); err != nil {
			return nil, err
		}
		if err := os.Setenv(agenttest.ProgramsVariable, folder); err != nil {
			return nil, err
		}
	}
	files := map[string]string{"/lab/replay": filepath.Join(os.Getenv(agenttest.ProgramsVariable), "replay")}
	found, err := filepath.Glob(filepath.Join(m.objects, "*.o"))
	for _, object := range found {
		files["/lab/objects/"+filepath.Base(object)] = object
	}
	return files, err
}

// program makes all runs of one program.
func (m *measurement) program(ctx context.Context, name string, ipv6 bool) {
	suggested := make(map[bool]func() (setup, error)) // by variant.quiet
	for _, quiet := range []bool{false, true} {
		suggested[quiet] = sync.OnceValues(func() (setup, error) { return m.suggest(ctx, name, quiet) })
	}
	var runs sync.WaitGroup
	for _, v := range m.variants {
		if v.ipv6 && !ipv6 {
			continue
		}
		runs.Go(func() {
			s, err := suggested[v.quiet]()
			if err != nil {
				m.add(result{trial: trial{program: name, variant: v}, err: err})
				return
			}
			r := m.try(ctx, trial{program: name, variant: v, setup: s})
			if r.err == nil && r.verdict != yes {
				r = m.try(ctx, trial{program: name, variant: v, setup: s, answering: true})
			}
			if r.err == nil && r.verdict == yes && r.answers > 0 {
				m.try(ctx, trial{program: name, variant: v, setup: r.setup, restarted: true})
			}
			if !v.standbyFirst || r.verdict != yes || !r.kept() {
				return
			}
			for _, less := range removals(r.config, m.removals) {
				runs.Go(func() {
					m.try(ctx, trial{program: name, variant: v, setup: setup{less.config, r.pins}, removed: less.line})
				})
			}
		})
	}
	runs.Wait()
}

// suggest returns the configuration to start from. If suggest has watched traffic, the control run
// is made, too.
func (m *measurement) suggest(ctx context.Context, name string, quiet bool) (setup, error) {
	if m.maps != "" {
		own, err := os.ReadFile(m.maps)
		return setup{config: string(own)}, err
	}
	p := <-m.idle
	defer func() { m.idle <- p }()
	s, alone, err := p.suggest(ctx, name, quiet)
	if err == nil && !quiet {
		m.add(result{trial: trial{program: name, variant: variant{name: control}}, outcome: alone})
	}
	return s, err
}

func (m *measurement) try(ctx context.Context, t trial) result {
	p := <-m.idle
	defer func() { m.idle <- p }()
	r := result{trial: t}
	r.err = p.failover(ctx, &r)
	m.add(r)
	return r
}

func (m *measurement) add(r result) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.results = append(m.results, r)
	fmt.Fprintf(os.Stderr, "%v: %s\n", r.trial, r.summary())
}
