package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/internal/config"
	"github.com/mapgossip/mapgossip/internal/edit"
	"github.com/mapgossip/mapgossip/node"
)

func loadCommand() command {
	return command{name: "load", run: runLoad, takes: []string{"NAME", "FILE"}, flags: func(flags *pflag.FlagSet) {
		clientFlags(flags)
		flags.String("value", "", "")
		flags.Bool("replace", false, "")
		flags.Bool("force", false, "")
		flags.Bool("dry-run", false, "")
	}}
}

// runLoad sends a list or a dump to the agent, which writes its entries.
func runLoad(ctx context.Context, c *call) (err error) {
	name, file := c.flags.Arg(0), os.Stdin
	if path := c.flags.Arg(1); path != "-" {
		if file, err = os.Open(path); err != nil {
			return config.Usage(fmt.Errorf("%w: name a readable file, or - for standard input", err))
		}
		defer file.Close()
	}
	if info, err := file.Stat(); err == nil && info.Size() > edit.MaxBytes {
		return fmt.Errorf("%s: %w", file.Name(), edit.ErrTooLarge)
	}
	var input io.Reader = file
	if file == os.Stdin {
		input = &stdinWatch{Reader: file, stderr: c.stderr}
	}
	var latest atomic.Pointer[node.WriteReport]
	o := node.LoadOptions{
		Replace: c.Text("replace") == "true", Force: c.Text("force") == "true", DryRun: c.Text("dry-run") == "true",
		Progress: func(r node.WriteReport) { latest.Store(&r) },
	}
	if o.Value, err = c.types(name).valueForAgent(ctx, c.Text("value")); err != nil {
		return err
	}
	stop := progress(c.stderr, onTerminal(c.stderr) && !onTerminal(file), func(passed time.Duration) string {
		r := latest.Load()
		if r == nil {
			return elapsed("checking " + file.Name())(passed)
		}
		return fmt.Sprintf("%s, %d deleted", share(int64(r.Added+r.Renewed+r.Changed), int64(r.Keys), "entries"), r.Deleted)
	})
	a, err := c.agent.Load(ctx, name, input, o)
	stop()
	return showWrite(c, a, err)
}

// stdinWatch warns if standard input ends before its first byte.
type stdinWatch struct {
	io.Reader
	stderr io.Writer
	begun  bool
}

func (w *stdinWatch) Read(p []byte) (int, error) {
	n, err := w.Reader.Read(p)
	if !w.begun && n == 0 && err == io.EOF {
		fmt.Fprintln(w.stderr, "warning: standard input is empty. 'kubectl exec' and 'docker exec' pass it on only with -i.")
	}
	w.begun = w.begun || n > 0 || err != nil
	return n, err
}
