package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/internal/text/private"
	"github.com/mapgossip/mapgossip/node/status"
)

// A map whose entries cannot be converted starts empty, and stays in service. Its deletes hold, its
// former entries go into a dump (convert_dump.go), and a roll-out waits until the map is complete.

// refuse notes that b is without the entries of p, and keeps those for a dump. why is a clause.
func (bd *binder) refuse(b *binding, p *past, why error) {
	if p.isEmpty() {
		return
	}
	bd.log.Warn("map has another layout, and its entries cannot be converted: it starts without them", "map", b.Name, "why", private.Reveal(why))
	// A complete store has all that an earlier dump had to give, and old connections have ended.
	if !b.sides.Incomplete || b.sides.hasConnections {
		b.sides.Dumps = nil
	}
	p.Dump = savedDump{Map: b.Name, File: dumpName(b.Name)}
	bd.pasts.setAside(p)
	b.sides.Dumps = append(slices.Clone(b.sides.Dumps), p.Dump.File)
	b.sides.completeness = completeness{Incomplete: true, Refusal: private.Reveal(why), PublicRefusal: why.Error()}
	restore.MarkRefused(b.State.Store, p.Progress.Origin+1)
}

// doubtConversion stops a roll-out because converted entries have replaced values that the loader
// seems to have migrated. Only the operator knows which of the two are right.
func (bd *binder) doubtConversion(b *binding) {
	const why = "the loader had written other values, and may have migrated them"
	bd.log.Warn("the converted entries have replaced values of the loader", "map", b.Name, "why", why)
	b.sides.completeness = completeness{Incomplete: true, Migrated: true, Refusal: why, PublicRefusal: why}
	restore.MarkRefused(b.State.Store, 1)
}

// isEmpty reports whether p has neither entries nor sums.
func (p *past) isEmpty() bool {
	entries, _ := p.entries.Store.Len()
	if p.counts == nil {
		return entries == 0
	}
	shares, _ := p.counts.sums.Store.Len()
	return entries+shares == 0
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
	case lacks && b.sides.Migrated:
		add(status.BlocksRollout, fmt.Sprintf("the converted entries of its former layout have replaced the elements, but %v", b.sides.cause()),
			"if the loader migrates the values, give this host the old program again, set convert=off on all hosts, and repeat the upgrade"+orAccept)
	case lacks && b.sides.Refusal != "":
		add(status.BlocksRollout, fmt.Sprintf("the entries of its former layout were not converted, because %v", b.sides.cause()), n.dumper.remedy(b)+orAccept)
	case lacks && restore.AwaitsOperator(b.State.Store):
		add(status.BlocksRollout, "another member has not converted the entries of a former layout", "'mapgossip status' there has the remedy"+orAccept)
	case lacks:
		add(status.BlocksRollout, "only members with another layout have got its entries",
			fmt.Sprintf("give one of them this layout, or run '%s' here with a dump of theirs", b.loadCommand("FILE"))+orAccept)
	case len(b.sides.Dumps) > 0:
		replace := "" // Of several dumps, each would delete the entries of the others.
		if len(b.sides.Dumps) == 1 {
			replace = ". If all writes were made with the layout of that file, add --replace, which also repeats their deletes and sums"
		}
		add(0, "this host has entries of a former layout that were not converted",
			"if the map needs them, "+n.dumper.remedy(b)+replace+". Otherwise remove what is saved")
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
	for _, file := range slices.Compact(slices.Clone(b.sides.Dumps)) {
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

// noteLoad records that a load has filled b. ofFormerLayout says that the file was a dump of another
// layout. Only that can stand for the entries that a member has refused to convert.
func (b *binding) noteLoad(ofFormerLayout bool) (changed bool) {
	awaits := restore.AwaitsOperator(b.State.Store)
	if !ofFormerLayout {
		changed = b.sides.Incomplete && !awaits
		if changed {
			b.setComplete()
		}
		return changed
	}
	changed = awaits || b.sides.Incomplete || len(b.sides.Dumps) > 0
	if changed {
		restore.MarkCarriedOver(b.State.Store)
		b.setComplete()
	}
	if len(b.sides.Dumps) == 1 { // Of several dumps, it is unknown which one was loaded.
		b.sides.Dumps = nil
	}
	return changed
}
