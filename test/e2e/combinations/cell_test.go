package combinations

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// form says which kernel maps make up a replicated map.
type form int

const (
	single   form = iota
	global        // the array that holds a program's global variables
	inner         // two inner maps of a target OUTER/*
	fallback      // a map, and the fallback map that into names
)

// shape is a type of map, with the options that the type demands.
type shape struct {
	column, variant string // in the reference
	mapType         string
	form            form
	percpu          string
}

func shapes() []shape {
	all := []shape{
		{"hash", "HASH", mapwatch.TypeHash, single, ""},
		{"hash", "RHASH", mapwatch.TypeRHash, single, ""},
		{"LRU", "", mapwatch.TypeLRUHash, single, ""},
		{"array", "", mapwatch.TypeArray, single, ""},
		{"global variables", "", mapwatch.TypeArray, global, ""},
		{"LPM trie", "", mapwatch.TypeLPMTrie, single, ""},
	}
	for _, s := range []shape{
		{column: "per-CPU hash", mapType: mapwatch.TypePerCPUHash},
		{column: "per-CPU LRU", mapType: mapwatch.TypeLRUPerCPUHash},
		{column: "per-CPU array", mapType: mapwatch.TypePerCPUArray},
	} {
		for _, mode := range []string{"same", "any", "sum"} {
			all = append(all, shape{s.column, mode, s.mapType, single, mode})
		}
	}
	return append(all,
		shape{"`OUTER/*`", "HASH", mapwatch.TypeHash, inner, ""},
		shape{"`OUTER/*`", "LRU_HASH", mapwatch.TypeLRUHash, inner, ""},
		shape{"`into`", "", mapwatch.TypeLRUHash, fallback, ""})
}

func (s shape) isArray() bool   { return strings.HasSuffix(s.mapType, "array") }
func (s shape) isLRU() bool     { return strings.HasPrefix(s.mapType, "lru") }
func (s shape) isTrie() bool    { return s.mapType == mapwatch.TypeLPMTrie }
func (s shape) hasCopies() bool { return s.form == inner || s.form == fallback }

func (s shape) writesAnyCPU() bool { return s.percpu == "any" || s.percpu == "sum" }

// kind is the declaration of a cell's field.
type kind struct {
	schema.Field
	text   string
	widths []int // in bytes
	// control is what the control declares. It is empty unless undeclared bytes would pass, or be refused.
	control string
}

func kinds() []kind {
	const key, value = "key", "value"
	declare := func(part, text, control string, widths ...int) kind {
		field, err := schema.ParseField(part, cmp.Or(text, "same"))
		if err != nil {
			panic(err)
		}
		return kind{field, text, widths, control}
	}
	return []kind{
		declare(value, "", "local", 8, 4, 2),
		declare(value, "same", "local", 8, 4, 2),
		declare(value, "time", "", 8),
		declare(value, "time us", "", 8),
		declare(value, "time ms", "", 8),
		declare(value, "time s", "", 8, 4),
		declare(value, "time jiffies", "", 8),
		declare(value, "time jiffies/4", "", 8),
		declare(value, "time ns deadline", "", 8),
		declare(value, "interface", "", 4, 2, 8),
		declare(value, "interface when state!=99", "interface", 4, 2, 8),
		declare(key, "interface", "", 4),
		declare(value, "hardware address", "", 6),
		declare(value, "number in /ROWS by value", "", 4, 1, 2, 8),
		declare(key, "number in /ROWS at value[4:8] by value[0:4] where value[8:9]=1", "", 4),
		declare(value, "local", "", 8, 4, 2, 1),
		declare(value, "local confirmed", "", 8, 4, 2, 1),
		declare(value, "local initial", "local", 8, 4, 2, 1),
		declare(value, "local bits 8-31", "local", 8, 4),
		declare(value, "local references", "local", 4, 8),
		declare(value, "count", "same", 8, 4),
		declare(value, "count up", "same", 8, 4),
		declare(value, "count since start", "same", 8, 4),
	}
}

func (k kind) inKey() bool    { return k.Name == "key" }
func (k kind) isCount() bool  { return k.Kind == schema.Count }
func (k kind) isLocal() bool  { return k.Kind == schema.Local && !k.References }
func (k kind) isShared() bool { return k.Bits != "" || (k.Kind != schema.Local && !k.isCount()) }

// title names the kind in the reference, where its variants share a row.
func (k kind) title() string {
	title := "`" + string(k.Kind)
	for word := range strings.FieldsSeq(k.text) {
		if slices.Contains([]string{"initial", "bits", "references", "up", "since"}, word) {
			title += " " + word
		}
	}
	if k.inKey() {
		return title + "` in the key"
	}
	return title + "`"
}

// option is an option of a cell's map, as the reference names it.
type option string

const (
	noOption      option = ""
	sendOnly      option = "direction: send"
	receiveOnly   option = "direction: receive"
	updatesOnly   option = "events: update"
	deletesOnly   option = "events: delete"
	evictDeletes  option = "evict: delete"
	newestDeletes option = "deletes: newest"
	noDeletes     option = "deletes: none"
	takeover      option = "apply: takeover"
	idleTimeout   option = "idle-timeout"
	expire        option = "expire"
	refresh       option = "refresh" // with expire, which shows its effect
	keeps         option = "keeps"   // in a map of connections that keeps the cell's map
	free          option = "free"
	only          option = "only"
)

func options() []option {
	return []option{sendOnly, receiveOnly, updatesOnly, deletesOnly, evictDeletes, newestDeletes,
		noDeletes, takeover, idleTimeout, expire, refresh, keeps, free, only}
}

// isOneWay reports whether the option limits what a host replicates. Only host b gets these.
func (o option) isOneWay() bool {
	return o == sendOnly || o == receiveOnly || o == updatesOnly || o == deletesOnly
}

func (o option) expires() bool { return o == expire || o == refresh }

// refreshes reports whether the option makes a mere use of an element count.
func (o option) refreshes() bool { return o == refresh || o == idleTimeout || o == keeps }

// omission says which declaration a control lacks.
type omission string

const (
	withoutKind   omission = "kind"
	withoutOption omission = "option"
)

// cell is one combination.
type cell struct {
	shape
	kind    kind
	option  option
	sample  int      // selects the field's place and width, and how the configuration names it
	without omission // is empty unless the cell is a control
}

// cells returns each pair of a shape, a kind and an option. The commonest kinds get all triples. So do
// the hash maps in which a use can show on any CPU or in any inner map, with the options that look for a use.
func cells() (all []cell) {
	common := []string{"", "time", "local", "count up"}
	for i, s := range shapes() {
		hasSlots := !s.isLRU() && !s.isArray() && (s.writesAnyCPU() || s.form == inner)
		for j, k := range kinds() {
			all = append(all, cell{shape: s, kind: k, sample: i + j})
			for n, o := range options() {
				if i == 0 || slices.Contains(common, k.text) || (hasSlots && o.refreshes()) {
					all = append(all, cell{shape: s, kind: k, option: o, sample: i + j + n})
				}
			}
		}
	}
	return all
}

// controls returns a control for each kind and each option.
func controls() (all []cell) {
	hash, lru := shapes()[0], shapes()[2]
	for _, k := range kinds() {
		all = append(all, cell{shape: hash, kind: k, without: withoutKind})
	}
	for _, o := range options() {
		c := cell{shape: hash, kind: kinds()[0], option: o, without: withoutOption}
		switch o {
		case evictDeletes:
			c.shape = lru
		case refresh:
			c.kind = kinds()[slices.IndexFunc(kinds(), kind.isLocal)]
		}
		all = append(all, c)
	}
	return all
}

func (c cell) String() string {
	field := cmp.Or(c.kind.text, "no field")
	if c.kind.inKey() {
		field = "key " + field
	}
	name := fmt.Sprintf("%s, %s, %s", strings.TrimSpace(c.column+" "+c.variant), field, cmp.Or(c.option, "no option"))
	if c.without != "" {
		name += ", control without the " + string(c.without)
	}
	return strings.ReplaceAll(name, "`", "")
}

// namesBytes reports whether the configuration names the field by its bytes, and not by its name.
func (c cell) namesBytes() bool { return c.sample%3 == 2 }

// holdsConnections reports whether the manual takes the cell's map for a table of connections.
func (c cell) holdsConnections() bool {
	return c.kind.References || slices.Contains([]option{newestDeletes, takeover, idleTimeout, keeps, free}, c.option)
}

// converts reports whether the cell's map keeps its entries when its struct changes.
func (c cell) converts() bool { return c.form == single && !c.holdsConnections() }

// hasCounts reports whether the map has a count field. For percpu: sum, each cell has one.
func (c cell) hasCounts() bool { return c.kind.isCount() || c.percpu == "sum" }

// refusals returns words of each reason for which the manual refuses the cell.
func (c cell) refusals() (reasons []string) {
	k, o := c.kind, c.option
	perCPU := c.percpu != ""
	for _, rule := range []struct {
		applies bool
		reason  string
	}{
		{k.inKey() && (c.isArray() || c.isTrie()), "it is an index or a prefix"},
		{k.isCount() && perCPU && c.percpu != "sum", "each CPU's counters stay its own"},
		{k.isCount() && c.hasCopies(), "count fields are for a single map"},
		{k.text == "count" && c.isLRU(), "evict"},
		{(k.isCount() || k.References) && c.isTrie(), "in an LPM trie, a program"},
		{k.References && (perCPU || c.hasCopies()), "references are for a map with one value for each key"},
		{k.References && o.expires(), "a connection would lose a part of itself"},
		{o == sendOnly && perCPU, "it never writes to this host's map"},
		{o == evictDeletes && !c.isLRU(), "never evicts a key"},
		{o == refresh && k.Kind == schema.Same && !c.hasCounts(), "refresh is for elements of which only"},
		{o == free && (c.isArray() || perCPU), "free is for hash maps"},
		{o == only && (c.isArray() || c.isTrie() || perCPU), "only is for hash and LRU hash maps"},
		{o == only && (c.hasCounts() || k.References), "only does not work with fields"},
		{c.form == inner && needsSingleMap(o), "is for a single map"},
		{c.form == fallback && needsSingleMap(o), "into says where entries are written"},
	} {
		if rule.applies {
			reasons = append(reasons, rule.reason)
		}
	}
	return reasons
}

func needsSingleMap(o option) bool {
	return slices.Contains([]option{sendOnly, evictDeletes, takeover, free, only}, o)
}

// These are words of the warnings for writes that the agent cannot tell from something else.
const (
	hiddenZeros    = "can look like an element that was deleted"
	hiddenReturn   = "looks like a late store"
	hiddenDeadline = "the latest deadline of all CPUs counts"
	hiddenUse      = "only on the first CPU"
	hiddenIdleness = "looks like constant use"
)

// warnings says for each of these warnings whether the manual announces it for the cell.
func (c cell) warnings(byScan bool, cpus int) map[string]bool {
	k := c.kind
	anyCPU := c.writesAnyCPU()
	watchesLocal := c.option == refresh || c.option == idleTimeout // A kept map needs a time field.
	return map[string]bool{
		hiddenZeros:    byScan && anyCPU && !c.isArray() && k.Kind != schema.Time,
		hiddenReturn:   anyCPU && k.Bits != "",
		hiddenDeadline: anyCPU && k.Deadline && c.option.refreshes(),
		hiddenUse:      c.percpu != "" && cpus > 1 && k.Initial && watchesLocal,
		hiddenIdleness: c.form == inner && k.Initial && watchesLocal,
	}
}
