package main

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// The agent's log has keys and values of maps, as evidence. A report keeps only what is known to have
// neither, so a new attribute, or the log of another release, cannot leak any.

const leftOut = "[left out]"

var (
	// journalPrefix matches what journalctl puts before a line, and captures the name of its writer.
	journalPrefix = regexp.MustCompile(`^\S+ \S+ ([^\s\[]+)\[\d+\]: `)
	textAttribute = regexp.MustCompile(`([\w.]+)=("(?:[^"\\]|\\.)*"|[^\s"]*)`)
	textRecord    = regexp.MustCompile(`^time=\S+ level=\w+( ` + textAttribute.String() + `)+$`)
	// stackLine matches the lines of a goroutine's stack, once withoutArguments has passed.
	stackLine = regexp.MustCompile(`^(goroutine \d+ [^\[]*\[[\w ,.()]+\]:|(created by )?[\w./-]+\.[\w.()*\[\]-]+(\((\.\.\.)?\)| in goroutine \d+)|\s+\S+\.(go|s):\d+( [\w=+]+)*|)$`)
)

// isPublic reports whether an attribute of the log never has a key or a value of a map. An error can.
func isPublic(attribute string) bool {
	return slices.Contains(strings.Fields(`time level msg code map maps target pin file node member members by addr address
		seed seeds cluster version boot_id user role capture encrypted fields id program
		entries elements tombstones added deleted replaced restored guessed`), attribute)
}

// publicLog returns a log in which all is left out that could be a key or a value.
func publicLog(log []byte) []byte {
	var public bytes.Buffer
	for line := range strings.Lines(string(withoutArguments(log))) {
		line = strings.TrimSuffix(line, "\n")
		prefix := journalPrefix.FindStringSubmatch(line)
		switch {
		case prefix == nil:
			line = publicLine(line)
		case prefix[1] != "systemd":
			line = prefix[0] + publicLine(line[len(prefix[0]):])
		}
		public.WriteString(line + "\n")
	}
	return public.Bytes()
}

func publicLine(line string) string {
	var record map[string]json.RawMessage
	switch {
	case stackLine.MatchString(line):
		return line
	case textRecord.MatchString(line):
		return textAttribute.ReplaceAllStringFunc(line, func(attribute string) string {
			if name, _, _ := strings.Cut(attribute, "="); !isPublic(name) {
				return name + `="` + leftOut + `"`
			}
			return attribute
		})
	case json.Unmarshal([]byte(line), &record) != nil || record["msg"] == nil:
		return leftOut
	}
	for name := range maps.Keys(record) {
		if !isPublic(name) {
			record[name] = json.RawMessage(`"` + leftOut + `"`)
		}
	}
	text, _ := json.Marshal(record) // It has just been decoded.
	return string(text)
}
