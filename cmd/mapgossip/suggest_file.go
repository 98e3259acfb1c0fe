package main

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// In the file that suggest prints, a sentence has a space after its #. A line that the user may uncomment has none.

// suggestedTop has the settings that only the user knows. They are comments, so that flags or another part of the file can give them.
// Only operator is set, because its default admits every user.
const suggestedTop = `# This is a file for 'mapgossip agent --config'. Use the same file on all hosts.

# Fill in the names or addresses of the hosts.
#join: [lb-1.example, lb-2.example]

# Without keys, anyone who reaches the port can write your maps. Write the output of
# 'mapgossip keygen' to this file, with mode 0600, and copy the file to all hosts.
#keyring: /etc/mapgossip/keyring

# The agent needs this directory to remember versions and deletes over a restart.
#state-dir: /var/lib/mapgossip

# Only these users may command the agent and read the maps. Write a group as group:NAME.
operator: [root]

`

const commentColumns = 100

var (
	// howOften is in the reason of a field. Without it, the configuration is the same from run to run.
	howOften = regexp.MustCompile(`^in \d+ elements, | in \d+ elements`)
	// bytesName begins a question about some bytes.
	bytesName = regexp.MustCompile(`^(key|value)(\.[\w.]+|\[[\d:]+\])* `)
	mapID     = regexp.MustCompile(`\bid:\d+`)
)

// printProposals writes a configuration file to stdout, and the number of its questions to stderr.
func printProposals(c *call, kernel mapwatch.Kernel, proposals []advisor.Proposal) {
	var items []string
	var local string
	questions := 0
	for _, p := range proposals {
		p.Questions = slices.DeleteFunc(slices.Clone(p.Questions), func(q string) bool { return q == advisor.TargetIsID }) // see withoutIDs
		questions += len(p.Questions)
		items = append(items, mapSection(p))
		if line := "#  - " + strings.TrimSuffix(p.Target, "/*") + "\n"; isUndecided(p) && !strings.Contains(local, line) {
			local += line
		}
	}
	text := "maps:\n" + strings.Join(items, "\n")
	if local != "" {
		text += "\n" + comment("", "if a map below may differ between the hosts, uncomment its line and 'local:'. 'mapgossip rehearse' then ignores the map. If programs keep state in the map, append =confirmed") + "#local:\n" + local
	}
	text, pins := withoutIDs(kernel, text)
	if pins != "" {
		pins = comment("", "Question: some maps have neither a pin nor a unique name. Pin them on each host, here like this") + pins + "\n"
		questions++
	}
	fmt.Fprint(c.stdout, suggestedTop, pins, text)
	if !slices.ContainsFunc(proposals, func(p advisor.Proposal) bool { return p.Shared }) {
		fmt.Fprintf(c.stderr, "mapgossip: of %s, none is shared: the agent needs at least one\n", api.Count(len(proposals), "map"))
	}
	if questions > 0 {
		fmt.Fprintf(c.stderr, "mapgossip: the file has %s: see the comments that begin with \"Question\"\n", api.Count(questions, "open question"))
	}
}

// isUndecided reports whether the user has to say if a map is shared or local.
func isUndecided(p advisor.Proposal) bool {
	return !p.Shared && (p.Unconfirmed || len(p.Questions) > 0)
}

// mapSection returns what the section maps says about one map.
func mapSection(p advisor.Proposal) string {
	verdict := "is not shared"
	if p.Shared {
		verdict = "is shared"
	}
	text := wrapped("  ", fmt.Sprintf("%s %s (%s).", p.Name, verdict, p.Why))
	for _, q := range p.Questions {
		if name := strings.TrimSpace(bytesName.FindString(q)); name != "" && !strings.Contains(q, ": same") {
			q += fmt.Sprintf(". If these bytes mean the same on all hosts, add the field '%s: same'", name)
		}
		text += comment("  ", "Question: "+q)
	}
	switch {
	case p.Shared:
		text += mapItem(p)
	case isUndecided(p) && advisor.IsUnshareable(p):
		text += comment("  ", "the agent cannot share this map. If no 'free' line needs the map, uncomment its line under 'local:' below")
	case isUndecided(p):
		text += comment("  ", "to share the map, uncomment this item. If your loader fills it alike on all hosts, change nothing: 'mapgossip rehearse' compares it. Otherwise see 'local:' below")
		for line := range strings.Lines(mapItem(p)) {
			text += "  #" + line[len("  "):]
		}
	}
	return text
}

// mapItem returns the item of a map in the section maps. Withheld options are comments.
func mapItem(p advisor.Proposal) string {
	text := "  - target: " + p.Target + "\n"
	if p.Name != path.Base(p.Target) {
		text += "    name: " + p.Name + "\n"
	}
	if len(p.Advice.Fields) > 0 {
		text += "    fields:\n"
	}
	for _, f := range p.Advice.Fields {
		text += comment("      ", fieldComment(f)) + "      " + f.Name + ": " + f.String() + "\n"
	}
	for _, o := range optionsOf(p) {
		if lines := strings.Split(o.value, "\n"); len(lines) > 1 {
			o.value = `["` + strings.Join(lines, `", "`) + `"]`
		}
		text += comment("    ", p.Because[o.name]) + "    " + o.name + ": " + o.value + "\n"
	}
	for _, name := range slices.Sorted(maps.Keys(p.Withheld)) {
		text += comment("    ", p.Because[name]) + "    #" + name + ": " + p.Withheld[name] + "\n"
	}
	return text
}

// fieldComment returns the evidence for a field, and the other lines that could be right.
func fieldComment(f sample.Advised) string {
	text := howOften.ReplaceAllString(f.Reason, "")
	if !f.Sure {
		text = "A guess, because " + text + ". Check that in your program"
		if others := sample.Answers(f)[1:]; len(others) > 0 {
			text += ". If the guess is wrong, write '" + strings.Join(others, "' or '") + "'"
		}
	}
	if f.Bytes != "" {
		text += ". Without types, these bytes are " + f.Bytes
	}
	return text
}

// withoutIDs replaces each target id:N, which is valid on this host only: by the map's name if that is unique, or else by
// a pin. It also returns comments with the commands that create these pins.
func withoutIDs(kernel mapwatch.Kernel, text string) (replaced, pins string) {
	targets, taken := make(map[string]string), make(map[string]bool)
	replaced = mapID.ReplaceAllStringFunc(text, func(id string) string {
		if targets[id] != "" {
			return targets[id]
		}
		name := ""
		if m, err := kernel.Open(id); err == nil {
			name = m.Shape().Name
			m.Close()
		}
		if d, err := kernel.Describe("name:" + name); err == nil && id == fmt.Sprint("id:", d.ID) {
			targets[id] = "name:" + name
			return targets[id]
		}
		stem := "/sys/fs/bpf/" + strings.ReplaceAll(cmp.Or(name, "map"), ".", "_") // bpffs refuses dots
		pin := stem
		for n := 2; taken[pin]; n++ {
			pin = fmt.Sprint(stem, "_", n)
		}
		targets[id], taken[pin] = pin, true
		pins += fmt.Sprintf("# bpftool map pin id %s %s\n", id[len("id:"):], pin)
		return pin
	})
	return replaced, pins
}

// comment returns text as a sentence in comment lines, or nothing for an empty text.
func comment(indent, text string) string {
	if text == "" {
		return ""
	}
	if !bytesName.MatchString(text) {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return wrapped(indent, strings.TrimSuffix(text, ".")+".")
}

// quotedOrWord is a word, or a quoted line of configuration, which stays in one piece.
var quotedOrWord = regexp.MustCompile(`'[^']*'\S*|\S+`)

func wrapped(indent, text string) (lines string) {
	line := indent + "#"
	for i, word := range quotedOrWord.FindAllString(text, -1) {
		if i > 0 && len(line)+1+len(word) > commentColumns {
			lines, line = lines+line+"\n", indent+"#"
		}
		line += " " + word
	}
	return lines + line + "\n"
}
