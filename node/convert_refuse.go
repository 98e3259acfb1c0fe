package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/field/convert"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/internal/text/private"
	"github.com/mapgossip/mapgossip/node/status"
)

// A map whose entries cannot be converted starts empty, and stays in service. Its deletes hold, its
// former entries go into a dump (convert_dump.go), and a roll-out waits until the map is complete.

// refuse leaves b without the entries of f. why is a clause.
func (cv *converter) refuse(b *binding, f *formerMap, why error) {
	cv.carryTombstones(b, f)
	if f.isEmpty() {
		return
	}
	cv.log.Warn("map has another layout, and its entries cannot be converted: it starts without them", "map", b.Name, "why", private.Reveal(why))
	if f.Dump.File == "" { // Otherwise an earlier run has refused the same entries.
		// A complete store has all that an earlier dump had to give, and old connections have ended.
		if !f.Conversion.Incomplete || b.sides.hasConnections {
			f.Conversion.Dumps = nil
		}
		f.Dump = formerDump{Map: b.Name, File: dumpName(b.Name, f.Conversion.Dumps)}
		f.Conversion.Dumps = append(slices.Clone(f.Conversion.Dumps), f.Dump.File)
	}
	b.sides.Dumps = f.Conversion.Dumps
	b.sides.completeness = completeness{Incomplete: true, Refusal: private.Reveal(why), PublicRefusal: why.Error()}
}

// isEmpty reports whether f has neither entries nor sums.
func (f *formerMap) isEmpty() bool {
	entries, _ := f.store.Len()
	if f.Counts == nil {
		return entries == 0
	}
	shares, _ := f.Counts.store.Len()
	return entries+shares == 0
}

// carryTombstones gives b the deletes of f, which have no value that needs a conversion. b takes them
// as it would from a member: its Progress must claim none of the entries that are left out.
func (cv *converter) carryTombstones(b *binding, f *formerMap) {
	if !b.sides.convertible || !convert.SameKey(f.layout(), b.layout()) {
		return
	}
	now := cv.clock.now()
	for e := range f.store.All() {
		if e.Deleted && b.takes(e) && e.Version.Time.Wall > f.Progress.Floor {
			_, _, _ = b.State.Receive(e, cv.self, false, now) // An empty store takes each key of its size.
		}
	}
	cv.saveFrom(b, 0)
}

// cause returns the clause that says why the entries were not converted.
func (c completeness) cause() error {
	return private.Hide(errors.New(c.Refusal), cmp.Or(c.PublicRefusal, "of what the agent's log names"))
}

// unconverted returns the findings about the entries of other layouts that a map lacks.
func (n *Node) unconverted(b *binding) (list status.Findings) {
	add := func(severity status.Severity, evidence, remedy string) {
		list = append(list, status.Finding{Code: status.CodeUnconverted, Map: b.Name, Severity: severity, Notice: severity == 0,
			Evidence: "map " + b.Name + ": " + evidence, Remedy: remedy})
	}
	const orAccept = ". To accept the map as it is, set convert=off. Until then, a roll-out waits here"
	switch lacks := n.progress.lacksOtherSide(b); {
	case lacks && b.sides.Refusal != "":
		add(status.BlocksRollout, fmt.Sprintf("the entries of its former layout were not converted, because %v", b.sides.cause()), n.dumper.remedy(b)+orAccept)
	case lacks:
		add(status.BlocksRollout, "only members with another layout have got its entries",
			fmt.Sprintf("give one of them this layout, or run '%s' here with a dump of theirs", b.loadCommand("FILE"))+orAccept)
	case len(b.sides.Dumps) > 0:
		add(0, "this host has entries of a former layout that were not converted", "if the map needs them, "+n.dumper.remedy(b)+
			". If all writes were made with the old layout, add --replace, which also repeats their deletes and sums. Otherwise remove the file")
	}
	return list
}

// remedy says how the entries of a former layout get into b.
func (d *dumper) remedy(b *binding) string {
	fromOldHost := fmt.Sprintf("the output of 'mapgossip dump %s -o json' on a host with the old layout", phrase.Word(b.Name))
	if len(b.sides.Dumps) == 0 || !d.disk.inUse() {
		return fmt.Sprintf("run '%s' here with a backup, or with %s", b.loadCommand("FILE"), fromOldHost)
	}
	var commands []string
	for _, file := range b.sides.Dumps {
		commands = append(commands, "'"+b.loadCommand(d.disk.dir.PathOf(file))+"'")
	}
	load := "run " + strings.Join(commands, " and ")
	if d.failure != nil && slices.ContainsFunc(b.sides.Dumps, d.isPending) {
		load += fmt.Sprintf(" once the agent can save that file (%v)", d.failure)
	}
	// Any refusal can hide a rename.
	return "correct in the saved dump what does not fit, such as the name of a renamed struct member, and then " + load +
		". If the dump has no value_text, give its hex the new layout, or load " + fromOldHost
}

// loadCommand returns the command that restores b from a dump, with the sums if a load can set them.
func (b *binding) loadCommand(file string) string {
	counters := schema.Describe(b.fields).Counters
	hasWindows := slices.ContainsFunc(counters, func(c schema.DescribedCounter) bool { return c.Since })
	command := "mapgossip load " + phrase.Word(b.Name) + " " + phrase.Word(file)
	if len(counters) == 0 || hasWindows {
		return command
	}
	return command + " --counters"
}

// noteLoad records that a load has given b the entries that it is meant to have.
func (b *binding) noteLoad() (changed bool) {
	changed = b.sides.Incomplete || len(b.sides.Dumps) > 0
	if changed {
		b.setComplete()
		b.sides.Dumps = nil
	}
	return changed
}
