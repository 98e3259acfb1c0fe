package main

import (
	"context"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node"
)

func keysCommand() command {
	return command{name: "keys", run: runKeys, more: true, flags: clientFlags}
}

const installNote = "The new key was sent encrypted with the old one. If that has leaked, make another key and put it into the files: see 'mapgossip keys --help'."

// runKeys shows and changes the keys that all members encrypt with.
func runKeys(ctx context.Context, c *call) error {
	verb, argument, err := keysWords(c.flags.Args())
	if err != nil {
		return config.Usage(err)
	}
	ctx, stop := c.memberProgress(ctx, "asking the members")
	defer stop()
	var a api.Answer[api.Keys]
	switch verb {
	case "list":
		a, err = c.agent.Keys(ctx)
	case "install":
		key, fault := newKey(argument)
		if fault != nil {
			return config.Usage(fault)
		}
		a, err = c.agent.InstallKey(ctx, key)
	case "use":
		a, err = c.agent.UseKey(ctx, argument)
	case "remove":
		a, err = c.agent.RemoveKey(ctx, argument)
	}
	stop()
	err = show(c, a, err, func(k api.Keys) { writeKeys(c.stdout, k.Members, verb != "list", c.palette) })
	if err != nil {
		return err
	}
	warnDownMembers(ctx, c, a.Value.Members)
	if verb == "list" {
		return nil
	}
	if verb == "install" {
		fmt.Fprintln(c.stderr, installNote)
	}
	return notDone(a.Value.Members)
}

// warnDownMembers names the known members that a keys command did not ask, because a rotation locks
// them out. A stopped member may no longer count against "in sync", but is locked out all the same.
func warnDownMembers(ctx context.Context, c *call, asked []node.MemberKeys) {
	a, err := c.agent.Members(ctx)
	if err != nil {
		fmt.Fprintf(c.stderr, "warning: cannot tell whether a member is down (%v). Check 'mapgossip members'.\n", err)
		return
	}
	var down []string
	for _, m := range a.Value.Members {
		if !slices.Contains(down, m.Node) && !slices.ContainsFunc(asked, func(k node.MemberKeys) bool { return k.Node == m.Node }) {
			down = append(down, m.Node)
		}
	}
	if len(down) > 0 {
		printable(reflect.ValueOf(&down).Elem())
		fmt.Fprintf(c.stderr, "warning: a new key locks out the members that are down: %s. Copy the current --keyring file to each one before its agent starts.\n", strings.Join(down, ", "))
	}
}

// keysWords checks the words after keys. All but list have an argument.
func keysWords(words []string) (verb, argument string, err error) {
	const known = "'mapgossip keys --help' says what there is"
	if len(words) == 0 {
		return "list", "", nil
	}
	verb, rest := words[0], words[1:]
	want, ok := map[string]string{"list": "", "install": "FILE", "use": "FINGERPRINT", "remove": "FINGERPRINT"}[verb]
	switch {
	case !ok:
		if guess := phrase.Similar(verb, []string{"list", "install", "use", "remove"}); guess != "" {
			return "", "", fmt.Errorf("keys: unknown word %q: did you mean %s?", verb, guess)
		}
		return "", "", fmt.Errorf("keys: unknown word %q: %s", verb, known)
	case want == "" && len(rest) > 0:
		return "", "", fmt.Errorf("keys %s: unexpected argument %q: %s", verb, rest[0], known)
	case want == "":
		return verb, "", nil
	case len(rest) != 1:
		return "", "", fmt.Errorf("keys %s takes one argument, %s; %s", verb, want, known)
	}
	return verb, rest[0], nil
}

// newKey reads a file with one key.
func newKey(file string) ([]byte, error) {
	keys, err := config.ReadKeyring(file)
	if err != nil {
		return nil, err
	}
	if len(keys) > 1 {
		return nil, fmt.Errorf("keys install: %s has %d keys: give a file with the new one only", file, len(keys))
	}
	return keys[0], nil
}

func writeKeys(w io.Writer, members []node.MemberKeys, changed bool, p palette) {
	otherKeys := "HAS TOO" // A pipe keeps this heading, because scripts find the column by it.
	if onTerminal(w) {
		otherKeys = "OTHER KEYS"
	}
	t := table{p.heading("MEMBER", "ENCRYPTS WITH", otherKeys, "IN ITS FILE")}
	for _, m := range members {
		node := m.Node
		if m.Self {
			node += " (self)"
		}
		first, others := "-", "-"
		if len(m.Keys) > 0 {
			first = m.Keys[0]
		}
		if len(m.Keys) > 1 {
			others = strings.Join(m.Keys[1:], ", ")
		}
		kept := p.good("yes")
		switch {
		case len(m.Keys) == 0:
			kept = "-"
		case !m.Kept:
			kept = p.doubt("no")
		}
		t = append(t, []string{node, first, others, kept})
	}
	t.write(w, "")
	for _, m := range members {
		if m.Error != "" {
			fmt.Fprintf(w, "%s: %s\n", m.Node, p.bad(m.Error))
		} else if changed && !m.Kept {
			fmt.Fprintf(w, "%s: %s\n", m.Node, p.doubt("a restart forgets the change: fix its --keyring file"))
		}
	}
}

// notDone returns an error that names the members that did not make a change, or nil.
func notDone(members []node.MemberKeys) error {
	var names []string
	for _, m := range members {
		if m.Error != "" {
			names = append(names, m.Node)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("change keys: %s did not confirm the change: fix what each one reports, then repeat the command", strings.Join(names, ", "))
}
