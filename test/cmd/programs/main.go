// Command programs tries programs that people run on two hosts, of which the first dies:
//
//	go run ./test/cmd/programs -objects DIR [PROGRAM…]
//
// DIR has their BPF objects, built from the sources of their authors: see test/cmd/replay, which
// knows how each is loaded and used, and 'replay list' for the names. Without PROGRAM, all that DIR has
// are tried. For each program this prints a row of a table: how many of the
// connections that began at the first host go on at the second one. The hosts have been up for
// different times, and their interfaces have other indexes.
//
//  1. Both hosts load the program. Connections begin and end at alpha.
//  2. "mapgossip suggest" watches the maps there.
//  3. Both hosts run an agent with the configuration that it printed, untouched. The connections go
//     on at alpha for a while, and none may end.
//  4. alpha loses power. beta gets the next packet of each connection.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/stage"
)

func main() {
	t := trial{}
	flag.StringVar(&t.objects, "objects", "", "`folder` with the BPF objects")
	flag.DurationVar(&t.watch, "watch", 40*time.Second, "how long suggest watches")
	flag.DurationVar(&t.together, "together", time.Minute, "how long the connections go on at the first host before it dies")
	flag.IntVar(&t.connections, "connections", 50, "`number` of connections")
	flag.StringVar(&t.maps, "maps", "", "`file` with the configuration of the maps to use instead of what suggest prints (default: none)")
	flag.StringVar(&t.keep, "keep", "", "`folder` for the printed configurations, what rehearse said and the agents' logs (default: none)")
	flag.BoolVar(&t.takeover, "takeover", false, "let the second host stand by until the first one dies, with suggest --apply takeover")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := t.run(ctx, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "programs:", err)
		stop()
		os.Exit(1)
	}
}

// patience limits each wait. It is long enough for emulated hosts on a busy machine.
const patience = 10 * time.Minute

type trial struct {
	objects, keep   string
	maps            string // file with another configuration
	watch, together time.Duration
	connections     int
	takeover        bool

	lab    *lab.Lab
	hosts  [2]*lab.Host
	agents [2]process
}

// process is a program that runs on a host.
type process struct {
	*lab.Cmd
	out, log *stage.Log
}

func (t *trial) run(ctx context.Context, names []string) error {
	if t.objects == "" {
		return errors.New("where are the BPF objects? See 'go doc ./test/cmd/programs'")
	}
	folder, err := os.MkdirTemp("", "mapgossip-programs-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	files := map[string]string{"/lab/replay": filepath.Join(folder, "replay")}
	if built := os.Getenv(stage.Programs); built != "" {
		files["/lab/replay"] = filepath.Join(built, "replay")
	} else if err := lab.Build(ctx, files["/lab/replay"], "github.com/mapgossip/mapgossip/test/cmd/replay"); err != nil {
		return err
	}
	if len(names) == 0 {
		known, err := exec.CommandContext(ctx, files["/lab/replay"], "list").Output()
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(known)) {
			name, object, _ := strings.Cut(strings.TrimSpace(line), " ")
			if _, err := os.Stat(filepath.Join(t.objects, object)); err == nil {
				names = append(names, name)
			}
		}
	}
	found, err := filepath.Glob(filepath.Join(t.objects, "*.o"))
	if err != nil {
		return err
	}
	for _, object := range found {
		files["/lab/objects/"+filepath.Base(object)] = object
	}
	if t.lab, err = stage.Open(ctx, folder, os.Stderr, files, stage.Host(1), lab.HostConfig{Name: "other", Kernel: stage.Host(1).Kernel}); err != nil {
		return err
	}
	defer t.lab.Close()
	t.hosts = [2]*lab.Host(t.lab.Hosts())
	// Without this, eth0 would have the same index on both hosts.
	for command := range strings.Lines(fmt.Sprintf(`ip netns add away
		ip link set eth0 netns away
		ip link add taken index 2 type veth peer name taken2
		ip -n away link set eth0 netns 1
		ip netns delete away
		ip address add %s/24 dev eth0
		ip link set eth0 up`, t.hosts[1].Addr())) {
		if _, err := t.hosts[1].Do(ctx, strings.Fields(command)...); err != nil {
			return err
		}
	}
	fmt.Println("| program | go on | without mapgossip | new ones | ended in use |\n| --- | --- | --- | --- | --- |")
	for _, name := range names {
		row, err := t.program(ctx, name)
		fmt.Printf("| %s | %s |\n", name, cmp.Or(row, strings.ReplaceAll(fmt.Sprint("failed: ", err), "\n", " ")))
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// on returns a command on a host, which sees that it has been up for long.
func (t *trial) on(ctx context.Context, host int, command string) process {
	uptime := []time.Duration{400 * time.Hour, 3 * time.Hour}[host]
	argv := append(strings.Fields(fmt.Sprintf("unshare --time --monotonic %.0f nsenter --time=/proc/self/ns/time_for_children", uptime.Seconds())), strings.Fields(command)...)
	p := process{t.hosts[host].Command(ctx, argv...), new(stage.Log), new(stage.Log)}
	p.Stdout, p.Stderr = p.out, p.log
	return p
}

// do runs a command on a host to its end.
func (t *trial) do(ctx context.Context, host int, input, command string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	p := t.on(ctx, host, command)
	p.Stdin = strings.NewReader(input)
	if err := p.Run(); err != nil {
		return "", fmt.Errorf("%s# %s: %w: %s", t.hosts[host].Name(), command, err, p.log)
	}
	return p.out.String(), nil
}

// report and outcome are what replay prints.
type report struct {
	Connections []json.RawMessage `json:"connections"`
	Broken      []string          `json:"broken"`
}

type outcome struct {
	Of, On, New, After int
	Faults             []string
}

// traffic lets connections go on at alpha until during returns.
func (t *trial) traffic(ctx context.Context, name string, during func() error) (report, string, error) {
	p := t.on(ctx, 0, fmt.Sprint("replay traffic ", name, " ", t.connections))
	if err := p.Start(); err != nil {
		return report{}, "", err
	}
	err := during()
	if stop := p.Signal(syscall.SIGTERM); stop != nil && err == nil {
		err = stop
	}
	if ended := p.Wait(); ended != nil {
		err = errors.Join(err, fmt.Errorf("traffic of %s: %w: %s", name, ended, p.log))
	}
	if err != nil {
		return report{}, "", err
	}
	var r report
	return r, p.out.String(), json.Unmarshal([]byte(p.out.String()), &r)
}

func (t *trial) resume(ctx context.Context, name, before string) (outcome, error) {
	out, err := t.do(ctx, 1, before, "replay resume "+name)
	if err != nil {
		return outcome{}, err
	}
	var o outcome
	return o, json.Unmarshal([]byte(out), &o)
}

func (t *trial) load(ctx context.Context, host int, name string) error {
	if err := t.unload(ctx, host, name); err != nil {
		return err
	}
	_, err := t.do(ctx, host, "", "replay load "+name)
	return err
}

func (t *trial) unload(ctx context.Context, host int, name string) error {
	pins := "/sys/fs/bpf/" + name
	_, err := t.do(ctx, host, "", fmt.Sprintf("busybox rm -rf %s %s_out %s_in /sys/fs/bpf/mapgossip /lab/state", pins, pins, pins))
	return err
}

// program tries one program, and returns its row of the table.
func (t *trial) program(ctx context.Context, name string) (row string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for host := range t.hosts {
		if err := t.load(ctx, host, name); err != nil {
			return "", err
		}
		defer func() { err = errors.Join(err, t.unload(context.WithoutCancel(ctx), host, name)) }()
	}

	if err := t.on(ctx, 0, "replay daemon "+name).Start(); err != nil {
		return "", err
	}
	var maps string
	_, before, err := t.traffic(ctx, name, func() error {
		command := fmt.Sprintf("mapgossip suggest /sys/fs/bpf/%s/ --for %v", name, t.watch)
		if t.takeover {
			command += " --apply takeover"
		}
		p := t.on(ctx, 0, command)
		err := p.Run()
		maps = p.out.String()
		t.save(name+".yaml", maps)
		t.save(name+".questions", p.log.String())
		if err != nil {
			return fmt.Errorf("suggest: %w: %s", err, p.log)
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	if t.maps != "" {
		own, err := os.ReadFile(t.maps)
		if err != nil {
			return "", err
		}
		maps = string(own)
	}
	alone, err := t.resume(ctx, name, before)
	if err != nil {
		return "", err
	}
	if err := t.load(ctx, 1, name); err != nil { // as if that had not been
		return "", err
	}

	defer t.stop(name)
	if err := t.on(ctx, 1, "replay daemon "+name).Start(); err != nil { // it goes on, whoever has the traffic
		return "", err
	}
	seen, before, err := t.traffic(ctx, name, func() error {
		for host, h := range t.hosts {
			if err := h.WriteFile(ctx, "/lab/agent.yaml", []byte(maps), 0o600); err != nil {
				return err
			}
			t.agents[host] = t.on(context.WithoutCancel(ctx), host, fmt.Sprintf("mapgossip agent --config /lab/agent.yaml --cluster %s --state-dir /lab/state --join %s", name, t.hosts[0].Name()))
			if err := t.agents[host].Start(); err != nil {
				return err
			}
			if err := t.fit(ctx, host); err != nil {
				return fmt.Errorf("%w; the agent said: %s", err, t.agents[host].log)
			}
			if err := t.role(ctx, host, maps, []string{"takeover", "standby"}[host]); err != nil {
				return err
			}
			// Of different values that two hosts have at the start, those of the first agent win. That
			// goes by seconds.
			if err := pause(ctx, 2*time.Second); err != nil {
				return err
			}
		}
		if err := pause(ctx, t.together); err != nil {
			return err
		}
		p := t.on(ctx, 1, "mapgossip rehearse")
		_ = p.Run() // fails if not all would go on, and says so
		t.save(name+".rehearsal", p.out.String()+p.log.String())
		return nil
	})
	if err != nil {
		return "", err
	}

	t.lab.Isolate(t.hosts[0])
	defer t.lab.Rejoin(t.hosts[0])
	_ = t.agents[0].Kill() // reported by Wait
	if err := t.role(ctx, 1, maps, "takeover"); err != nil {
		return "", err
	}
	after, err := t.resume(ctx, name, before)
	if err != nil {
		return "", err
	}
	faults := append(append([]string{}, seen.Broken...), after.Faults...)
	t.save(name+".faults", strings.Join(faults, "\n"))
	return fmt.Sprintf("%d of %d | %d | %d of %d | %d", min(after.On, after.After), after.Of, alone.On, after.New, after.Of, len(seen.Broken)), nil
}

// role does what keepalived does on a host of a pair, if the configuration of the maps is for one.
func (t *trial) role(ctx context.Context, host int, maps, command string) error {
	if !strings.Contains(maps, "apply: takeover") {
		return nil
	}
	_, err := t.do(ctx, host, "", "mapgossip "+command)
	return err
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fit waits until a host could take over, or its agent has ended.
func (t *trial) fit(ctx context.Context, host int) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-t.agents[host].Done():
			cancel(errors.New("the agent ended"))
		case <-ctx.Done():
		}
	}()
	if _, err := t.do(ctx, host, "", fmt.Sprint("mapgossip status --self --wait ", patience)); err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	return nil
}

// stop ends the agents.
func (t *trial) stop(name string) {
	for host, a := range t.agents {
		if a.Cmd == nil {
			continue
		}
		_ = a.Kill() // fails if it has ended
		_ = a.Wait() // reports that it was killed
		t.save(fmt.Sprintf("%s.agent%d", name, host), a.log.String())
		t.agents[host] = process{}
	}
}

// save keeps a text for whoever wants to know why.
func (t *trial) save(name, text string) {
	if t.keep == "" {
		return
	}
	if err := errors.Join(os.MkdirAll(t.keep, 0o755), os.WriteFile(filepath.Join(t.keep, name), []byte(text), 0o644)); err != nil {
		fmt.Fprintln(os.Stderr, "programs:", err)
	}
}
