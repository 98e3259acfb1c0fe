package node

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/option"
)

// Members compare the options by which one host deletes entries on all hosts, such as expire. They send
// each other the text from deletionReport, and deletionDifferences compares these texts.
//
// The text is part of the protocol: NAME=VALUE for each option that is not at its default, joined by
// commas.

const (
	deletionDefaults = "defaults" // deletionDefaults replaces the empty text, which means that a member does not report.
	deletionExempt   = "*"        // deletionExempt is the value of an option that direction or events rules out on a host.
)

// deletionOption is an option that decides what a host deletes on all hosts.
type deletionOption struct {
	name, byDefault string
	value           string // value is empty if the option is not set.
	// ruledOut means that the host cannot follow the others in this option. Such a host differs on
	// purpose, so a notice about it would never end.
	ruledOut bool
}

func deletionOptions(o option.MapOptions) [6]deletionOption {
	text := func(d time.Duration) string {
		if d == 0 {
			return ""
		}
		return d.String()
	}
	oneWay := cmp.Or(o.Direction, option.DirectionBoth) != option.DirectionBoth || cmp.Or(o.Events, option.EventsAll) != option.EventsAll
	return [...]deletionOption{
		{"expire", "off", text(o.Expire), o.Direction == option.DirectionSend},
		{"idle-timeout", "off", text(o.IdleTimeout), oneWay},
		{"timer", "off", text(o.Timer), oneWay},
		{"deletes", string(option.DeletesAll), string(o.Deletes), oneWay},
		{"evict", string(option.EvictLocal), string(o.Evict), o.Direction == option.DirectionReceive || o.Events == option.EventsUpdate},
		{"writers", "not set", writersText(o.Writers), false},
	}
}

// maxWritersBytes keeps the text from deletionReport within the 255 bytes that members accept.
const maxWritersBytes = 80

// writersText returns the patterns of the option writers in a form that does not depend on their
// order, or "". A long list ends with a checksum.
func writersText(writers string) string {
	if writers == "" {
		return ""
	}
	patterns := strings.Split(writers, "\n")
	slices.Sort(patterns)
	text := strings.Join(slices.Compact(patterns), " ")
	if len(text) > maxWritersBytes {
		sum := fmt.Sprintf("... #%08x", crc32.ChecksumIEEE([]byte(text)))
		text = text[:maxWritersBytes-len(sum)] + sum
	}
	return "[" + text + "]" // Without brackets, a pattern could read as deletionExempt or as a duration.
}

// differingOptions says in words in which options the members that share a map differ, or returns "".
func (n *Node) differingOptions(name string) string {
	text := deletionDifferences(n.cluster.Deletions(name))
	unlisted := n.cluster.Unlisted(name)
	if len(unlisted) == 0 {
		return text
	}
	if text != "" {
		text += "; "
	}
	return text + "the map is also replicated by " + phrase.Some(unlisted) + ", which this host's option members omits"
}

// deletionReport returns the text in which a member reports the options that delete. It is never empty.
func deletionReport(o option.MapOptions) string {
	var items []string
	for _, d := range deletionOptions(o) {
		if d.ruledOut {
			items = append(items, d.name+"="+deletionExempt)
		} else if d.value != "" && d.value != d.byDefault {
			items = append(items, d.name+"="+d.value)
		}
	}
	return cmp.Or(strings.Join(items, ","), deletionDefaults)
}

// deletionDifferences says in words in which options members differ, or returns "". reports has the
// node IDs by their text from deletionReport. Options of a later release are ignored.
func deletionDifferences(reports map[string][]string) string {
	var differences []string
	for _, d := range deletionOptions(option.MapOptions{}) {
		nodes := make(map[string][]string) // nodes has the node IDs by value.
		for text, reporters := range reports {
			if value := d.valueIn(text); value != deletionExempt {
				nodes[value] = append(nodes[value], reporters...)
			}
		}
		if len(nodes) < 2 {
			continue
		}
		// The rarest value comes first, because a roll-out has probably missed its hosts.
		groups := slices.SortedFunc(maps.Keys(nodes), func(a, b string) int {
			return cmp.Or(cmp.Compare(len(nodes[a]), len(nodes[b])), cmp.Compare(a, b))
		})
		for i, value := range groups {
			slices.Sort(nodes[value])
			groups[i] = value + " on " + phrase.Some(nodes[value])
		}
		last := len(groups) - 1
		differences = append(differences, d.name+" is "+strings.Join(groups[:last], ", ")+", but "+groups[last])
	}
	return strings.Join(differences, "; ")
}

// valueIn returns the value of the option in a text from deletionReport, as people write it.
func (d deletionOption) valueIn(text string) string {
	for item := range strings.SplitSeq(text, ",") {
		if value, is := strings.CutPrefix(item, d.name+"="); is {
			if duration, err := time.ParseDuration(value); err == nil {
				return phrase.Duration(duration)
			}
			return value
		}
	}
	return d.byDefault
}
