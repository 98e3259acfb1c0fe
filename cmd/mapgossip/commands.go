package main

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/sched/stall"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// command is one word after "mapgossip". NAME.go defines the command, and help/NAME.txt is its page.
type command struct {
	name  string
	run   func(context.Context, *call) error
	flags func(*pflag.FlagSet) // flags defines the command's flags. It may be nil.
	takes []string             // takes names the required arguments.
	key   bool                 // key means that the remaining words are a map key: see types.read.
	more  bool                 // more means that the command checks its arguments itself.

	// optionalName lets NAME default to the agent's only map. A command that writes must not set it, because the user may
	// mean a map that has not appeared on this host yet.
	optionalName bool
	// optionalLast lets the command run without the last argument of takes.
	optionalLast bool
}

func commands() []command {
	return []command{
		agentCommand(),
		statusCommand(),
		membersCommand(),
		mapsCommand(),
		getCommand(),
		dumpCommand(),
		watchCommand(),
		diffCommand(),
		rehearseCommand(),
		putCommand(),
		deleteCommand(),
		loadCommand(),
		undoCommand(),
		scanCommand(),
		syncCommand(),
		handoverCommand(),
		takeoverCommand(),
		standbyCommand(),
		removeCommand(),
		mergeCommand(),
		leaveCommand(),
		keysCommand(),
		reportCommand(),
		suggestCommand(),
		profilesCommand(),
		keygenCommand(),
		completionCommand(),
		versionCommand(),
	}
}

// run is the program without its process. args lack the program's name, env is as
// os.Environ returns it, and places are an agent's default files. run returns the exit code, soon
// after ctx ends.
func run(ctx context.Context, args, env []string, places config.Places, stdout, stderr io.Writer) int {
	if len(args) == 0 {
		fmt.Fprint(stderr, helpPage(""))
		return exitUsage
	}
	name, args := args[0], args[1:]
	switch name {
	case "help", "--help", "-h":
		topic := ""
		if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
			topic = args[0]
		}
		page := helpPage(topic)
		if page == "" {
			return report(stderr, unknownCommand(topic))
		}
		fmt.Fprint(stdout, page)
		return exitOK
	case "--version":
		name = "version"
	case completeWord: // called by the scripts that completion prints
		return report(stderr, complete(ctx, args, config.EnvironmentOf(env), stdout))
	}
	for _, command := range commands() {
		if command.name != name {
			continue
		}
		c := newCall(name, config.EnvironmentOf(env), stdout, stderr)
		c.SetPlaces(places)
		err := c.parse(args)
		if errors.Is(err, pflag.ErrHelp) {
			fmt.Fprint(stdout, helpPage(name))
			return exitOK
		}
		if err == nil {
			err = c.check(ctx)
		}
		if err == nil {
			err = c.explainAddress(command.run(ctx, c))
		}
		if name == "agent" { // A failed agent must exit, and be restarted, even if nobody reads its log.
			log := stall.NewWriter(stderr)
			defer log.Flush()
			stderr = log
		}
		return report(stderr, err)
	}
	return report(stderr, unknownCommand(name))
}

// pages are the manual. A test compares them with the flags.
//
//go:embed help/*.txt
var pages embed.FS

// optionsTopic names the help page about the options of a map. No command has this name.
const optionsTopic = "options"

// helpPage returns the page of a command or of optionsTopic. It returns the first page for "", and "" for an
// unknown topic.
func helpPage(topic string) string {
	if topic == "" || topic == "help" {
		topic = "mapgossip"
	}
	text, err := pages.ReadFile("help/" + strings.ReplaceAll(topic, "/", "") + ".txt")
	if err != nil {
		return ""
	}
	return string(text)
}

func unknownCommand(name string) error {
	var known []string
	for _, c := range commands() {
		known = append(known, c.name)
	}
	if strings.HasPrefix(name, "-") {
		return config.Usage(fmt.Errorf("flag %s comes before any command: write mapgossip COMMAND [flags]; 'mapgossip help' lists the commands", name))
	}
	switch name {
	case "reload":
		return config.Usage(errors.New("there is no command reload: run 'systemctl reload mapgossip', or send SIGHUP to the agent"))
	case optionsTopic:
		return config.Usage(errors.New("there is no command options: 'mapgossip help options' explains the options of a map"))
	case "start", "stop", "restart":
		return config.Usage(fmt.Errorf("there is no command %s: run 'systemctl %[1]s mapgossip'; without systemd, 'mapgossip agent' runs until SIGTERM", name))
	}
	if guess := phrase.Similar(name, append(known, "help")); guess != "" {
		return config.Usage(fmt.Errorf("unknown command %q: did you mean %s?", name, guess))
	}
	return config.Usage(fmt.Errorf("unknown command %q: there are %s; 'mapgossip help' says what they do", name, strings.Join(known, ", ")))
}
