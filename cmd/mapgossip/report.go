package main

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
)

func reportCommand() command {
	return command{name: "report", run: runReport, more: true, flags: clientFlags}
}

// reported is one file of a report. The JSON names are a contract.
type reported struct {
	Name  string `json:"name"`
	What  string `json:"what"`
	Bytes int    `json:"bytes"`
	Error string `json:"error"` // why there is none; the file has it in place of the text

	read func(context.Context) ([]byte, error)
	text []byte
}

// runReport writes an archive of all that tells how the agent is, and lists what is in it.
func runReport(ctx context.Context, c *call) error {
	if c.flags.NArg() > 1 {
		return config.Usage(fmt.Errorf("report takes at most one argument, FILE; 'mapgossip report --help' says which"))
	}
	if c.flags.Arg(0) == "-" && onTerminal(c.stdout) {
		return config.Usage(errors.New("report -: the archive is no text for a terminal: write 'mapgossip report - > FILE'"))
	}
	host, err := os.Hostname()
	if err != nil {
		host = "host"
	}
	now := time.Now().UTC()
	folder := "mapgossip-" + host + "-" + now.Format("20060102T150405Z")
	files, err := c.collect(ctx)
	if err != nil {
		return err
	}
	archive, err := pack(folder, files, now)
	if err != nil {
		return fmt.Errorf("pack report: %w", err)
	}
	if c.flags.Arg(0) == "-" {
		if _, err := c.stdout.Write(archive); err != nil {
			return fmt.Errorf("write report: %w", err)
		}
		return c.listReport(c.stderr, "stdout", files)
	}
	name := cmp.Or(c.flags.Arg(0), folder+".tar.gz")
	if err := writeNew(name, archive); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return c.listReport(c.stdout, name, files)
}

// collect reads all files at once, because an agent that hangs takes its time for each. It
// fails if there is neither an answer nor a log of the agent.
func (c *call) collect(ctx context.Context) ([]*reported, error) {
	answer := func(path string) func(context.Context) ([]byte, error) {
		return func(ctx context.Context) ([]byte, error) { return c.agent.Get(ctx, path) }
	}
	agent := []*reported{
		{Name: "status.json", read: answer("/v1/status"), What: "in sync or not, why, and what to do"},
		{Name: "members.json", read: answer("/v1/members"), What: "the members, as the agent sees them"},
		{Name: "maps.json", read: answer("/v1/maps"), What: "the maps: types, sizes, counters, errors; no keys, no values"},
		{Name: "convergence.json", read: answer("/v1/convergence?rows=" + strconv.Itoa(finding.MaxUngrouped)), What: "what each member says of its maps and of the others"},
		{Name: "config.json", read: answer("/v1/config"), What: "the configuration in force; no encryption keys"},
		{Name: "metrics.txt", read: answer("/metrics"), What: "all metrics"},
		{Name: "goroutines.txt", read: c.stacks, What: "what each goroutine of the agent does"},
		{Name: "log.txt", read: unitLog, What: "the latest lines that the systemd unit has logged, without errors and keys"},
	}
	files := append(agent,
		&reported{Name: "version.json", read: versionJSON, What: "the version of this command; status.json has the agent's"},
		&reported{Name: "host.txt", read: describeHost, What: "kernel, distribution, memory and load of this host"})
	ctx, stop := c.memberProgress(ctx, "asking the agent and the members")
	defer stop()
	var reading sync.WaitGroup
	for _, f := range files {
		reading.Go(func() {
			text, err := f.read(ctx)
			if err != nil {
				f.Error, text = err.Error(), []byte(err.Error()+"\n")
			}
			f.text, f.Bytes = text, len(text)
		})
	}
	reading.Wait()
	if !slices.ContainsFunc(agent, func(f *reported) bool { return f.Error == "" }) {
		return nil, errors.New(agent[0].Error)
	}
	return files, nil
}

const addLog = "add the agent's log yourself, and first remove the keys and values of maps from it"

// unitLog returns the latest lines of the log of deploy/systemd's unit.
func unitLog(ctx context.Context) ([]byte, error) {
	text, err := exec.CommandContext(ctx, "journalctl", "--unit=mapgossip", "--lines=5000", "--output=short-iso-precise", "--quiet", "--no-pager").Output()
	if err != nil {
		return nil, fmt.Errorf("read the journal: %w: %s", err, addLog)
	}
	if len(text) == 0 {
		return nil, errors.New("the journal has nothing of the unit mapgossip: " + addLog)
	}
	return publicLog(text), nil
}

// stacks returns what the agent's goroutines do.
func (c *call) stacks(ctx context.Context) ([]byte, error) {
	text, err := c.agent.Get(ctx, "/debug/pprof/goroutine?debug=2")
	return withoutArguments(text), err
}

// withoutArguments removes the arguments of functions from stacks: small values of a map
// could be among them.
func withoutArguments(text []byte) []byte {
	const word = `[0-9a-fx{}_?, .]*`
	return regexp.MustCompile(`(?m)\(`+word+`0x`+word+`\)$`).ReplaceAll(text, []byte("(...)"))
}

// describeHost returns what tells of the kernel, and of what it allows.
func describeHost(context.Context) ([]byte, error) {
	var b bytes.Buffer
	for _, path := range []string{
		"/proc/version", "/etc/os-release", "/proc/uptime", "/proc/loadavg", "/proc/meminfo",
		"/proc/sys/kernel/unprivileged_bpf_disabled", "/proc/sys/net/core/bpf_jit_enable",
		"/proc/sys/kernel/ftrace_enabled", "/sys/kernel/security/lockdown",
	} {
		text, err := os.ReadFile(path)
		if err != nil {
			text = []byte(err.Error())
		}
		fmt.Fprintf(&b, "# %s\n%s\n\n", path, bytes.TrimSpace(text))
	}
	return b.Bytes(), nil
}

// pack returns a compressed archive with the files in one folder.
func pack(folder string, files []*reported, now time.Time) ([]byte, error) {
	var b bytes.Buffer
	compressed := gzip.NewWriter(&b)
	archive := tar.NewWriter(compressed)
	for _, f := range files {
		header := &tar.Header{Name: folder + "/" + f.Name, Mode: 0o600, Size: int64(len(f.text)), ModTime: now}
		if err := archive.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := archive.Write(f.text); err != nil {
			return nil, err
		}
	}
	err := errors.Join(archive.Close(), compressed.Close())
	return b.Bytes(), err
}

// writeNew writes a file that does not exist yet, for this user only.
func writeNew(name string, text []byte) error {
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%s is there already: give another FILE", name)
	}
	if err != nil {
		return err
	}
	_, err = file.Write(text)
	if err = errors.Join(err, file.Close()); err != nil {
		err = errors.Join(err, os.Remove(name))
	}
	return err
}

// listReport says what is in the report that was written to name.
func (c *call) listReport(w io.Writer, name string, files []*reported) error {
	if c.format == "json" {
		text, err := json.MarshalIndent(struct {
			File  string      `json:"file"`
			Files []*reported `json:"files"`
		}{name, files}, "", "  ")
		if err != nil {
			return fmt.Errorf("encode list: %w", err)
		}
		_, err = fmt.Fprintf(w, "%s\n", text)
		return err
	}
	t := table{c.heading("FILE", "SIZE", "WHAT")}
	for _, f := range files {
		what := f.What
		if f.Error != "" {
			what = c.bad("missing: " + f.Error)
		}
		t = append(t, []string{f.Name, bytesOf(f.Bytes), what})
	}
	fmt.Fprintf(w, "%s\n\n", name)
	t.write(w, "")
	fmt.Fprint(w, "\nIt has no encryption keys, and no keys or values of maps. It has names and addresses of hosts,\nand the configuration, including the conditions of 'only'.\n")
	return nil
}
