package main

import (
	"context"
	"embed"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/option/profile"
)

func completionCommand() command {
	return command{name: "completion", run: runCompletion, takes: []string{"SHELL"}}
}

// scripts make shells call this program with completeWord.
//
//go:embed completion/*
var scripts embed.FS

const (
	// completeWord is the command that the scripts call. Its arguments are the words up to
	// the cursor; the last one may be empty.
	completeWord = "__complete"
	// completeFiles asks the shell to complete names of files.
	completeFiles = ":files"
	// completeTimeout is how long the prompt waits for an agent.
	completeTimeout = time.Second
)

// runCompletion prints the script for a shell.
func runCompletion(_ context.Context, c *call) error {
	text, err := scripts.ReadFile("completion/" + strings.ReplaceAll(c.flags.Arg(0), "/", ""))
	if err != nil {
		return config.Usage(fmt.Errorf("completion for %q: there is one for bash, zsh and fish", c.flags.Arg(0)))
	}
	_, err = c.stdout.Write(text)
	return err
}

// complete prints what the last word can become, one candidate a line. It leaves out what
// it cannot find out.
func complete(ctx context.Context, words []string, env config.Environment, stdout io.Writer) error {
	if len(words) == 0 {
		words = []string{""}
	}
	before, word := words[:len(words)-1], words[len(words)-1]
	prefix := "" // of each candidate, because the shell replaces the whole word
	if flag, value, ok := strings.Cut(word, "="); ok && strings.HasPrefix(flag, "--") {
		before, word, prefix = append(slices.Clone(before), flag), value, flag+"="
	}
	for _, c := range candidates(ctx, before, word, env) {
		if strings.HasPrefix(c, word) || c == completeFiles {
			fmt.Fprintln(stdout, prefix+c)
		}
	}
	return nil
}

// candidates returns what can follow the words before.
func candidates(ctx context.Context, before []string, word string, env config.Environment) []string {
	known := []string{"help"}
	for _, c := range commands() {
		known = append(known, c.name)
	}
	switch {
	case len(before) == 0 && strings.HasPrefix(word, "-"):
		return []string{"--help", "--version"}
	case len(before) == 0:
		return known
	case before[0] == "help":
		return append(known, optionsTopic)
	case !slices.Contains(known, before[0]):
		return nil
	}
	call := newCall(before[0], env, io.Discard, io.Discard)
	before = before[1:]
	if n := len(before); n > 0 {
		if f := flagOf(call, before[n-1]); f != nil && f.Value.Type() != "bool" {
			return flagValues(call.flags.Name(), f.Name)
		}
	}
	if strings.HasPrefix(word, "-") {
		flags := []string{"--help"}
		call.flags.VisitAll(func(f *pflag.Flag) { flags = append(flags, "--"+f.Name) })
		return flags
	}
	_ = call.parse(before) // A flag may be incomplete.
	if call.Err() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, completeTimeout)
	defer cancel()
	return argumentValues(ctx, call.agent, call.flags.Name(), call.flags.Args())
}

// flagOf returns the flag that word names, or nil.
func flagOf(c *call, word string) *pflag.Flag {
	if name, ok := strings.CutPrefix(word, "--"); ok {
		return c.flags.Lookup(name)
	}
	if len(word) == 2 && word[0] == '-' {
		return c.flags.ShorthandLookup(word[1:])
	}
	return nil
}

func flagValues(command, flag string) []string {
	switch flag {
	case "output":
		return []string{"table", "json"}
	case "types":
		return []string{completeFiles}
	}
	if command != "agent" {
		return nil
	}
	choices, files := config.Completions(flag)
	if files {
		return []string{completeFiles}
	}
	return choices
}

// argumentValues returns what can follow these arguments of a command. It asks the agent
// for the names of maps and members.
func argumentValues(ctx context.Context, agent api.Client, command string, arguments []string) []string {
	n := len(arguments)
	switch {
	case command == "completion" && n == 0:
		return []string{"bash", "zsh", "fish"}
	case command == "profiles" && n == 0:
		return profile.Names()
	case command == "keys" && n == 0:
		return []string{"list", "install", "use", "remove"}
	case command == "report" && n == 0, command == "suggest", command == "keys" && n == 1 && arguments[0] == "install":
		return []string{completeFiles}
	case command == "keys" && n == 1 && (arguments[0] == "use" || arguments[0] == "remove"):
		return fingerprints(ctx, agent)
	case command == "watch" && n == 0:
		return append(mapNames(ctx, agent), completeFiles)
	case command == "load" && n == 1:
		return []string{completeFiles}
	case command == "takeover", command == "standby":
		return mapNames(ctx, agent)
	case n == 0 && slices.Contains([]string{"get", "dump", "diff", "scan", "put", "delete", "load", "undo"}, command):
		return mapNames(ctx, agent)
	case command == "diff" && n == 1, command == "remove", n == 0 && (command == "rehearse" || command == "handover"):
		return memberNames(ctx, agent)
	}
	return nil
}

func mapNames(ctx context.Context, agent api.Client) (names []string) {
	if a, err := agent.Maps(ctx); err == nil {
		for _, m := range a.Value.Maps {
			names = append(names, m.Name)
		}
	}
	return names
}

func memberNames(ctx context.Context, agent api.Client) (names []string) {
	if a, err := agent.Members(ctx); err == nil {
		for _, m := range a.Value.Members {
			if !m.Self {
				names = append(names, m.Node)
			}
		}
	}
	return names
}

func fingerprints(ctx context.Context, agent api.Client) (prints []string) {
	if a, err := agent.Keys(ctx); err == nil {
		for _, m := range a.Value.Members {
			prints = append(prints, m.Keys...)
		}
	}
	slices.Sort(prints)
	return slices.Compact(prints)
}
