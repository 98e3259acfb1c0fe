package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/operator/edit"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/text/textfile"
	"github.com/mapgossip/mapgossip/node"
)

func loadCommand() command {
	return command{name: "load", run: runLoad, takes: []string{"NAME", "FILE"}, flags: func(flags *pflag.FlagSet) {
		valueFlags(flags)
		flags.StringArray("except", nil, "")
		flags.StringArray("allow", nil, "")
		flags.Bool("delete", false, "")
		flags.String("column", "", "")
		flags.String("value", "", "")
		flags.Bool("replace", false, "")
		flags.Bool("force", false, "")
		flags.Bool("typed", false, "")
		flags.Bool("dry-run", false, "")
	}}
}

// runLoad sends a list or a dump to the agent, which writes its entries.
func runLoad(ctx context.Context, c *call) (err error) {
	name := c.flags.Arg(0)
	file := os.Stdin
	if path := c.flags.Arg(1); path != "-" {
		file, err = os.Open(path)
		if err != nil {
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
		Column: c.Text("column"), Counters: c.Text("counters") == "true",
		Typed: c.Text("typed") == "true", Delete: c.Text("delete") == "true", Allow: strings.Join(c.List("allow"), ","),
		Progress: func(r node.WriteReport) { latest.Store(&r) },
	}
	o.Except, err = c.exceptions()
	if err != nil {
		return config.Usage(err)
	}
	if err := c.awaitMap(ctx, c.flags.Arg(0)); err != nil {
		return err
	}
	o.Value, err = c.types(name).valueForAgent(ctx, c.Text("value"), c.refuseOrWarn)
	if err != nil {
		return err
	}
	stop := progress(c.stderr, onTerminal(c.stderr) && !onTerminal(file), func(passed time.Duration) string {
		r := latest.Load()
		if r == nil {
			return elapsed("checking " + file.Name())(passed)
		}
		return fmt.Sprintf("%s, %d deleted", share(int64(r.Added+r.Renewed+r.Changed), int64(r.Keys)), r.Deleted)
	})
	a, err := c.agent.Load(c.writing(ctx), name, input, o)
	stop()
	return showWrite(ctx, c, a, err)
}

// maxExceptBytes limits a file of exceptions, which may be mostly comments.
const maxExceptBytes = 1 << 20

// exceptions joins the values of --except with commas. It reads the files among them, because the
// agent opens no file.
func (c *call) exceptions() (string, error) {
	var all []string
	for _, value := range c.List("except") {
		for word := range strings.SplitSeq(value, ",") {
			word = strings.TrimSpace(word)
			if word == "members" || keytext.ParsePrefix(word).IsValid() {
				all = append(all, word)
				continue
			}
			text, err := textfile.Read(word, maxExceptBytes)
			if err != nil {
				return "", fmt.Errorf("--except %q: %w: want an address, a prefix, the word members, or a file of these", word, err)
			}
			for _, line := range textfile.Lines(string(text)) {
				line, _, _ = strings.Cut(strings.ReplaceAll(line, ";", "#"), "#")
				for _, item := range strings.FieldsFunc(line, func(r rune) bool { return r == ',' || textfile.IsInvisible(r) }) {
					if item != "members" && !keytext.ParsePrefix(item).IsValid() {
						return "", fmt.Errorf("--except: the file %s has %q: want addresses and prefixes, and # before a comment", word, keytext.Shorten(item))
					}
					all = append(all, item)
				}
			}
		}
	}
	return strings.Join(all, ","), nil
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
