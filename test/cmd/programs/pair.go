package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/stage"
)

// patience limits each wait. It is long enough for emulated hosts on a busy machine.
const patience = 10 * time.Minute

// The hosts of a pair.
const active, standby = 0, 1

// pair is two hosts, which make one run at a time.
type pair struct {
	settings
	lab     *lab.Lab
	hosts   [2]*lab.Host
	uptimes [2]time.Duration
	agents  [2]*agenttest.Process

	inventories  [2]inventory // of the loaded program
	capabilities string       // the bounding set with which the agents have started
}

// process is a program that runs on a host.
type process struct {
	*lab.Cmd
	out, log *agenttest.Log
}

// errRefused says that an agent has not taken its configuration.
var errRefused = errors.New("the agent refuses the configuration")

func openPair(ctx context.Context, s settings, folder string, files map[string]string) (*pair, error) {
	l, err := stage.Open(ctx, folder, os.Stderr, files, stage.Host(1), lab.HostConfig{Name: "other", Kernel: stage.Host(1).Kernel})
	if err != nil {
		return nil, err
	}
	p := &pair{settings: s, lab: l, hosts: [2]*lab.Host(l.Hosts())}
	// Without this, eth0 would have the same index on both hosts.
	for command := range strings.Lines(fmt.Sprintf(`ip netns add away
		ip link set eth0 netns away
		ip link add taken index 2 type veth peer name taken2
		ip -n away link set eth0 netns 1
		ip netns delete away
		ip address add %s/24 dev eth0
		ip link set eth0 up`, p.hosts[standby].Addr())) {
		if _, err := p.hosts[standby].Do(ctx, strings.Fields(command)...); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	return p, nil
}

// withUptime returns the words of a command that sees that its host has been up for long.
func (p *pair) withUptime(host int, command string) []string {
	return strings.Fields(fmt.Sprintf("unshare --time --monotonic %.0[1]f --boottime %.0[1]f nsenter --time=/proc/self/ns/time_for_children %s", p.uptimes[host].Seconds(), command))
}

// on returns a command on a host.
func (p *pair) on(ctx context.Context, host int, command string) process {
	c := process{p.hosts[host].Command(ctx, p.withUptime(host, command)...), new(agenttest.Log), new(agenttest.Log)}
	c.Stdout, c.Stderr = c.out, c.log
	return c
}

// do runs a command on a host to its end. It returns the output also if the command fails.
func (p *pair) do(ctx context.Context, host int, input, command string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	c := p.on(ctx, host, command)
	c.Stdin = strings.NewReader(input)
	if err := c.Run(); err != nil {
		return c.out.String(), fmt.Errorf("%s# %s: %w: %s", p.hosts[host].Name(), command, err, c.log)
	}
	return c.out.String(), nil
}

// setUptimes makes one host older than the other.
func (p *pair) setUptimes(v variant) {
	if p.uptimes = [2]time.Duration{400 * time.Hour, 3 * time.Hour}; v.standbyOlder {
		p.uptimes = [2]time.Duration{3 * time.Hour, 400 * time.Hour}
	}
}

// loaded calls use while a host has the program, its daemon and the pins that suggest has asked for.
func (p *pair) loaded(ctx context.Context, host int, name string, pins map[string]string, use func() error) (err error) {
	defer func() {
		for _, command := range []string{"replay unload " + name, "busybox rm -rf /lab/state " + strings.Join(slices.Collect(maps.Values(pins)), " ")} {
			_, unloaded := p.do(context.WithoutCancel(ctx), host, "", command)
			err = errors.Join(err, unloaded)
		}
	}()
	if _, err := p.do(ctx, host, "", "replay load "+name); err != nil {
		return err
	}
	out, err := p.do(ctx, host, "", "replay describe "+name)
	if err != nil {
		return err
	}
	p.inventories[host] = inventory{}
	if err := json.Unmarshal([]byte(out), &p.inventories[host]); err != nil {
		return err
	}
	for _, m := range p.inventories[host].Maps {
		if pin := pins[m.Handle]; pin != "" {
			if _, err := p.do(ctx, host, "", fmt.Sprintf("bpftool map pin id %d %s", m.ID, pin)); err != nil {
				return err
			}
		}
	}
	daemon := p.on(ctx, host, "replay daemon "+name)
	if err := daemon.Start(); err != nil {
		return err
	}
	defer daemon.end()
	return use()
}

func (c process) end() {
	_ = c.Kill() // fails if it has ended
	_ = c.Wait() // reports that it was killed
}

// traffic lets connections go on at the active host until during returns, and returns what replay has
// printed. Half of the connections have begun when during is called, and all when more has returned.
func (p *pair) traffic(ctx context.Context, name string, ipv6 bool, during func(more func() error) error) (string, error) {
	command := fmt.Sprint("replay traffic ", name, " ", p.connections)
	if ipv6 {
		command += " ipv6"
	}
	c := p.on(ctx, active, command)
	if err := c.Start(); err != nil {
		return "", err
	}
	begun := func(halves int) error {
		for strings.Count(c.log.String(), "begun\n") < halves {
			select {
			case <-c.Done():
				return io.ErrUnexpectedEOF
			case <-time.After(200 * time.Millisecond):
			}
		}
		return nil
	}
	err := begun(1)
	if err == nil {
		err = during(func() error { return errors.Join(c.Signal(syscall.SIGUSR1), begun(2)) })
	}
	_ = c.Signal(syscall.SIGTERM) // fails if it has ended, which Wait reports
	if ended := c.Wait(); ended != nil {
		err = fmt.Errorf("traffic of %s: %w: %s", name, ended, c.log)
	}
	return c.out.String(), err
}

// resume gives the connections of the active host to the standby.
func (p *pair) resume(ctx context.Context, name, before string) (o outcome, err error) {
	out, err := p.do(ctx, standby, before, "replay resume "+name)
	if err != nil {
		return o, err
	}
	err = errors.Join(json.Unmarshal([]byte(out), &o), json.Unmarshal([]byte(before), &o))
	return o, err
}

// suggest returns what that command prints on the active host, and how the connections go on
// without agents. The standby loads the program afterwards, so that the names of maps are unique
// even if the hosts share a kernel.
func (p *pair) suggest(ctx context.Context, name string, quiet bool) (s setup, alone outcome, err error) {
	p.setUptimes(variant{standbyOlder: quiet})
	var text string
	err = p.loaded(ctx, active, name, nil, func() error {
		command := fmt.Sprintf("mapgossip suggest %s --for %v", strings.Join(p.inventories[active].Suggest, " "), p.watch)
		if p.takeover {
			command += " --apply takeover"
		}
		before, err := p.traffic(ctx, name, false, func(more func() error) (err error) {
			if quiet {
				return more()
			}
			begun := make(chan error)
			go func() { begun <- errors.Join(pause(ctx, p.watch/3), more()) }()
			text, err = p.do(ctx, active, "", command)
			return errors.Join(err, <-begun)
		})
		switch {
		case err != nil:
		case quiet:
			text, err = p.do(ctx, active, "", command)
		default:
			err = p.loaded(ctx, standby, name, nil, func() (err error) {
				alone, err = p.resume(ctx, name, before)
				return err
			})
		}
		return err
	})
	return setupOf(text, p.inventories[active]), alone, err
}

// failover makes a run, and fills in its result.
func (p *pair) failover(ctx context.Context, r *result) error {
	p.save(r.trial, "yaml", r.config)
	p.setUptimes(r.variant)
	run := func() error {
		defer p.stopAgents(r.trial)
		before, err := p.traffic(ctx, r.program, r.ipv6, func(more func() error) error {
			if err := p.startAgents(ctx, r.trial); err != nil {
				return err
			}
			if err := more(); err != nil {
				return err
			}
			return p.rehearse(ctx, r)
		})
		if err != nil {
			return err
		}
		p.lab.Isolate(p.hosts[active])
		defer p.lab.Rejoin(p.hosts[active])
		p.agents[active].Close()
		if err := p.role(ctx, standby, r.config, "takeover"); err != nil {
			return err
		}
		r.outcome, err = p.resume(ctx, r.program, before)
		p.save(r.trial, "faults", strings.Join(append(r.Broken, r.Faults...), "\n"))
		return err
	}
	err := p.loaded(ctx, active, r.program, r.pins, func() error { return p.loaded(ctx, standby, r.program, r.pins, run) })
	if errors.Is(err, errRefused) {
		r.verdict, r.outcome = refused, outcome{Of: p.connections}
		return nil
	}
	return err
}

// rehearse asks the standby. If the run is one with answers, it first reloads the agents with these
// until no question is left. The rehearsals of the last configuration must agree.
func (p *pair) rehearse(ctx context.Context, r *result) error {
	said := ""
	ask := func() (rehearsal, error) {
		out, err := p.do(ctx, standby, "", "mapgossip rehearse -o json") // fails unless it says yes
		said += out
		p.save(r.trial, "rehearsal", said)
		var answer struct{ Hosts []rehearsal }
		if json.Unmarshal([]byte(out), &answer) != nil || len(answer.Hosts) != 1 {
			return rehearsal{}, fmt.Errorf("rehearse printed %q: %w", out, err)
		}
		if r.verdict = answer.Hosts[0].Verdict; (r.verdict == yes) != (err == nil) {
			return rehearsal{}, fmt.Errorf("rehearse said %q, and its exit code does not: %v", r.verdict, err)
		}
		return answer.Hosts[0], nil
	}
	var all []rehearsal
	for round := 0; len(all) == 0; round++ {
		wait := p.together
		if r.answering && round == 0 { // the first questions need no long wait
			wait /= 3
		}
		if err := pause(ctx, wait); err != nil {
			return err
		}
		first, err := ask()
		if err != nil {
			return err
		}
		const mostRounds = 3
		lines := 0
		if r.answering && r.verdict != yes && round < mostRounds {
			if lines, err = p.answer(ctx, r, first); err != nil {
				return err
			}
		}
		if lines == 0 {
			all = append(all, first)
		}
	}
	for len(all) < p.rehearsals {
		next, err := ask()
		if err != nil {
			return err
		}
		all = append(all, next)
	}
	r.disagreement = disagreement(all)
	return nil
}

// answer gives both agents the first answer to each question, and returns how many lines it has added.
func (p *pair) answer(ctx context.Context, r *result, to rehearsal) (int, error) {
	config, lines, err := answered(r.config, to)
	if err != nil || lines == 0 {
		return 0, err
	}
	r.config, r.answers = config, r.answers+lines
	p.save(r.trial, "yaml", r.config)
	for host := range p.hosts {
		if err := p.reload(ctx, host, r.trial); err != nil {
			return 0, err
		}
	}
	return lines, nil
}

// reload changes the configuration of a running agent as the manual says: it checks the file, and
// then sends SIGHUP.
func (p *pair) reload(ctx context.Context, host int, t trial) error {
	const accepted, rejected = "configuration reloaded", "nothing is reloaded"
	if err := p.writeConfig(ctx, host, t.config); err != nil {
		return err
	}
	if out, err := p.do(ctx, host, "", p.agentCommand(t)+" --check"); err != nil {
		return fmt.Errorf("--check refuses an answer: %w%s", err, out)
	}
	agent := p.agents[host]
	before := len(agent.Log.String())
	if err := agent.Signal(syscall.SIGHUP); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		switch logged := agent.Log.String()[before:]; {
		case strings.Contains(logged, rejected):
			return fmt.Errorf("the reload refuses an answer: %s", logged)
		case strings.Contains(logged, accepted):
			return nil
		}
		select {
		case <-agent.Done():
			return fmt.Errorf("the agent ended during a reload: %s", agent.Log)
		case <-ctx.Done():
			return fmt.Errorf("wait for the reload: %w", ctx.Err())
		case <-time.After(200 * time.Millisecond):
		}
	}
}

func (p *pair) writeConfig(ctx context.Context, host int, config string) (err error) {
	if p.lab.Mode() == lab.Native {
		if config, err = withIDs(config, p.inventories[host]); err != nil {
			return err
		}
	}
	return p.hosts[host].WriteFile(ctx, "/lab/agent.yaml", []byte(config), 0o600)
}

// agentCommand returns the command that starts an agent with limited capabilities. It is the same
// on both hosts.
func (p *pair) agentCommand(t trial) string {
	return fmt.Sprintf("setpriv --no-new-privs --inh-caps=-all --bounding-set=%s mapgossip agent --config /lab/agent.yaml --keyring %s --state-dir /lab/state --capture %s --join %s",
		p.capabilities, stage.Keyring, p.capture, p.hosts[t.order()[0]].Name())
}

// order returns the hosts in the order in which their agents start.
func (v variant) order() []int {
	if v.standbyFirst {
		return []int{standby, active}
	}
	return []int{active, standby}
}

func (p *pair) startAgents(ctx context.Context, t trial) (err error) {
	if p.capabilities, err = capabilities(t.config, "/sys/fs/bpf/"+t.program); err != nil {
		return err
	}
	order := t.order()
	for _, host := range order {
		if err := p.writeConfig(ctx, host, t.config); err != nil {
			return err
		}
		command := agenttest.InLab(p.hosts[host], p.withUptime(host, p.agentCommand(t))...)
		if p.agents[host], err = agenttest.Launch(command); err != nil {
			return err
		}
		if err := p.serving(ctx, host, order[0]); err != nil {
			return err
		}
		// Hosts do not start their agents in the same second.
		if err := pause(ctx, 2*time.Second); err != nil {
			return err
		}
	}
	return errors.Join(p.role(ctx, active, t.config, "takeover"), p.role(ctx, standby, t.config, "standby"))
}

// serving waits until the agent of a host answers, and knows the first host. Whether the host could
// take over is for rehearse to say.
func (p *pair) serving(ctx context.Context, host, first int) error {
	agent := p.agents[host]
	for deadline := time.Now().Add(patience); ; {
		select {
		case <-agent.Done():
			const usage = 2
			if agenttest.ExitCode(agent.Wait()) == usage {
				return errRefused
			}
			return fmt.Errorf("the agent ended: %s", agent.Log)
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
		members, err := p.do(ctx, host, "", "mapgossip members")
		if err == nil && strings.Contains(members, p.hosts[first].Name()) || time.Now().After(deadline) {
			return err
		}
	}
}

// stopAgents ends the agents, and keeps their logs.
func (p *pair) stopAgents(t trial) {
	for host, a := range p.agents {
		if a != nil {
			a.Close()
			p.save(t, fmt.Sprint("agent", host), a.Log.String())
			p.agents[host] = nil
		}
	}
}

// role does what keepalived does on a host of a pair, if the configuration is for one.
func (p *pair) role(ctx context.Context, host int, config, command string) error {
	if !strings.Contains(config, "apply: takeover") {
		return nil
	}
	_, err := p.do(ctx, host, "", "mapgossip "+command)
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

var notInFileName = regexp.MustCompile(`[^\w-]+`)

// save keeps a text about a run for whoever wants to know why.
func (p *pair) save(t trial, suffix, text string) {
	if p.keep == "" {
		return
	}
	file := filepath.Join(p.keep, notInFileName.ReplaceAllString(t.String(), ".")+"."+suffix)
	if err := errors.Join(os.MkdirAll(p.keep, 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
		fmt.Fprintln(os.Stderr, "programs:", err)
	}
}
