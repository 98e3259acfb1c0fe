package openapi

import (
	"encoding/json"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

const introduction = `The HTTP API of a mapgossip agent. docs/http.md has examples.

A request that fails is answered with an Error. A stream that fails after its status line ends with an Error, and the connection is cut.
A request over a limit of concurrent requests gets 503 with the header Retry-After, and has changed nothing. The probes, /metrics and /v1/status have no such limit.
A body of the type application/x-ndjson has one object in each line, and x-line-schemas names their schemas.
Later releases may add members to any answer. Each path that begins with /v1/ also answers below /debug/.`

const anyValue = `A key or a value of the map, by its type: /v1/maps/{name} has the types. A struct is an object. ` +
	`An integer of more than 32 bits is a decimal string. Without a type, it is a string of 0x and the bytes in hex.`

const (
	warnsUnfilled = " The header " + inspect.WarningHeader + " says if the map is not filled yet."
	failsUnfilled = " The status is 503 while the map is not filled."
)

// These are the media types of bodies.
const (
	jsonType   = "application/json"
	linesType  = "application/x-ndjson"
	eventsType = "text/event-stream"
	textType   = "text/plain"
	binaryType = "application/octet-stream"
)

// An operation describes one route.
type operation struct {
	id, summary string
	query       []parameter
	body        content
	answer      content
	probe       bool // probe means that the status 503 has the same answer as 200.
	warns       bool // warns means that a success may have inspect.WarningHeader.
	filters     bool // filters means that a success may have inspect.FilterHeader, too.
}

// content maps a media type to values of the Go types that a body, a line or an event can have.
// Without a value, the body is opaque.
type content map[string][]any

func object(values ...any) content { return content{jsonType: values} }

// A parameter is one of a query.
type parameter struct {
	name, kind, description string
}

// These are the kinds of parameters.
const (
	text     = "string"
	required = "required string"
	repeated = "strings"
	boolean  = "boolean"
	number   = "integer"
)

// pathParameters describes the wildcards of the patterns.
var pathParameters = map[string]string{
	"name":        "The name of a map.",
	"key":         "A key in hex, as an address, or as field=value,field=value.",
	"bits":        "The length of a prefix whose address is the key.",
	"node":        "The name of a member.",
	"role":        "active or standby.",
	"seed":        "HOST:PORT of a member of the other cluster.",
	"fingerprint": "The fingerprint of an encryption key.",
	"file":        "The name of a file or a profile.",
}

// Write has the members of an inspect.TypedEntry that a client must set for put, delete and load.
type Write struct {
	Key   json.RawMessage `json:"key"`
	Value json.RawMessage `json:"value,omitempty"`
}

// operations returns the descriptions by the patterns of their routes.
func operations() map[string]operation {
	var (
		typed      = parameter{"typed", boolean, "Answer keys and values as JSON values, in the schemas whose names begin with Typed."}
		array      = parameter{"array", boolean, "Answer with one JSON array, and not with one object a line. A generated client needs this to decode the answer."}
		times      = parameter{"times", text, "With typed, the value rfc3339 prints time fields as dates, which are valid on every host."}
		keys       = parameter{"key", repeated, "Only the keys that match one of these texts."}
		filter     = parameter{"q", text, "An address or field=value that the entries must have."}
		writer     = parameter{"writer", text, "Only entries that this member wrote."}
		tombstones = parameter{"tombstones", boolean, "Include deleted keys."}
		force      = parameter{"force", boolean, "Answer with what this host has, even if that is not all." + warnsUnfilled}
		key        = parameter{"key", text, "The key as a text, in place of a body."}
		wait       = parameter{"wait", text, "Answer when all members have the write, or with 504 after this duration, such as 10s. At most 10m."}
		strict     = parameter{"strict", boolean, "Refuse input with two likely meanings, which is the default. With 0, take it literally, and warn."}
		counters   = parameter{"counters", boolean, "Also set the count fields."}
		seconds    = parameter{"seconds", number, "How long to record. At most 600."}

		entry   = object(node.Entry{}, inspect.TypedEntry{})
		history = object(node.History{}, inspect.TypedHistory{})
		health  = object(api.Health{})
		report  = object(node.WriteReport{})
		keyring = object(api.Keys{})
		plain   = content{textType: nil}
		binary  = content{binaryType: nil}
	)
	return map[string]operation{
		"/{$}":          {id: "getPage", summary: "The page for people.", answer: content{"text/html": nil}},
		"/page/":        {id: "getPageFile", summary: "A file of the page.", answer: content{"*/*": nil}},
		"/index.txt":    {id: "getIndex", summary: "The list of routes.", answer: plain},
		"/openapi.json": {id: "getOpenAPI", summary: "This file.", answer: object(map[string]any{})},
		"/metrics": {id: "getMetrics", summary: "Metrics for Prometheus.", answer: plain,
			query: []parameter{{"members", text, "few: only neighbours and some members in trouble have series of their own. The default is all."}}},
		"/healthz": {id: "getHealthy", summary: "200, or 503 with what needs a human.", answer: health, probe: true},
		"/readyz": {id: "getReady", summary: "200, or 503 until the maps hold what the cluster knows.", answer: health, probe: true,
			query: []parameter{{"rollout", text, "With any value: also 200 while entries wait for capacity, an interface or a clock."}}},
		"/fitz": {id: "getFit", summary: "200 if this host could carry the traffic of another one, or 503 with the reasons.", answer: health, probe: true,
			query: []parameter{{"map", repeated, "Judge only these maps, which must exist and be filled."},
				{"program", boolean, "Whether to answer 503 if a map has lost the program that used it. The default is true without map, and false with map."}}},

		"/debug/pprof/": {id: "getProfile", summary: "A profile of the Go runtime, such as heap.", answer: content{"*/*": nil},
			query: []parameter{seconds, {"debug", number, "Above 0: answer in text."}}},
		"/debug/pprof/cmdline": {id: "getCommandLine", summary: "The agent's command line.", answer: plain},
		"/debug/pprof/profile": {id: "getCPUProfile", summary: "A CPU profile.", query: []parameter{seconds}, answer: binary},
		"/debug/pprof/symbol":  {id: "getSymbols", summary: "The names of program counters, for pprof.", answer: plain},
		"/debug/pprof/trace":   {id: "getTrace", summary: "An execution trace.", query: []parameter{seconds}, answer: binary},

		"/v1/status": {id: "getStatus", summary: "The state of this member, and its view of the cluster.", answer: object(api.Status{}),
			query: []parameter{{"within", text, "Judge only by evidence of at most this age, such as 1.5s."}, {"flush", boolean, "Read this host's kernel maps first."}}},
		"/v1/members": {id: "listMembers", summary: "The members of the cluster.", answer: object(api.Members{})},
		"/v1/convergence": {id: "getConvergence", summary: "What each member says of its maps and of the other members.", answer: object(api.Views{}),
			query: []parameter{{"member", repeated, "Ask only these members: at most 64."}, {"rows", number, "Each member lists only the named members, and this number of others."}}},
		"/v1/overview": {id: "getOverview", summary: "The status, with only the names of members that are like a listed one.", answer: object(api.Overview{}),
			query: []parameter{{"member", repeated, "List these members in any case."}}},
		"/v1/config": {id: "getConfig", summary: "The settings in force.", answer: object(api.Config{})},
		"/v1/rehearsal": {id: "rehearse", summary: "What this host would do if another member died now.", answer: object(api.Rehearsals{}),
			query: []parameter{{"member", text, "Only this member."}}},
		"/v1/survey": {id: "survey", summary: "The digest of a kernel map of another member.", answer: object(node.Survey{}),
			query: []parameter{{"member", required, "The other member."}, {"pin", text, "The path of the map's pin."}, {"name", text, "The name of a map without a pin."}}},

		"/v1/maps":        {id: "listMaps", summary: "The replicated maps.", answer: object(api.Maps{})},
		"/v1/maps/{name}": {id: "getMap", summary: "One map, with the types of its keys and values.", answer: object(api.Map{})},
		"/v1/maps/{name}/entries": {id: "listEntries", warns: true, filters: true, summary: "The entries of a map, in no order." + failsUnfilled,
			query: []parameter{typed, times, array, filter, keys, writer, tombstones, force}, answer: content{jsonType: {[]node.Entry{}, []inspect.TypedEntry{}}, linesType: {node.Entry{}, inspect.TypedEntry{}, api.Error{}}}},
		"/v1/maps/{name}/entries/{key}": {id: "getEntry", summary: "One entry. A deleted key answers 200 with deleted set, while its tombstone lasts.",
			query: []parameter{typed, times}, answer: entry},
		"/v1/maps/{name}/entries/{key}/{bits}":         {id: "getPrefixEntry", summary: "The entry of a prefix.", query: []parameter{typed, times}, answer: entry},
		"/v1/maps/{name}/entries/{key}/members":        {id: "getCopies", summary: "What each member has of a key.", answer: object(api.Copies{})},
		"/v1/maps/{name}/entries/{key}/{bits}/members": {id: "getPrefixCopies", summary: "What each member has of a prefix.", answer: object(api.Copies{})},
		"/v1/maps/{name}/entries/{key}/history":        {id: "getHistory", summary: "The entries that a key has had in the last day, the oldest first.", query: []parameter{typed, times}, answer: history},
		"/v1/maps/{name}/entries/{key}/{bits}/history": {id: "getPrefixHistory", summary: "The entries that a prefix has had in the last day, the oldest first.", query: []parameter{typed, times}, answer: history},
		"/v1/maps/{name}/search": {id: "searchEntries", warns: true, summary: "One page of the entries, sorted by key." + failsUnfilled, answer: object(status.Page{}, inspect.TypedPage{}),
			query: []parameter{typed, times, filter, keys, writer, tombstones, force,
				{"limit", number, "The size of the page: 1 to 1000, by default 50."}, {"after", text, "The member next of another page."}, {"before", text, "The member previous of another page."}}},
		"/v1/maps/{name}/watch": {id: "watch", warns: true, summary: "Server-sent events: change (Change, TypedChange), and end (Error). With present, also entry (Entry, TypedEntry), listed (Listed) and lost (Lost)." + warnsUnfilled,
			query:  []parameter{typed, times, keys, {"present", boolean, "Begin with the present entries."}},
			answer: content{eventsType: {node.Change{}, inspect.TypedChange{}, node.Entry{}, inspect.TypedEntry{}, inspect.Listed{}, inspect.Lost{}, api.Error{}}}},
		"/v1/maps/{name}/recent": {id: "getRecentChanges", summary: "The newest 100 changes, for the page. The agent collects them from the first request until none has come for 90 s. A program that needs every change uses watch.",
			query: []parameter{{"after", number, "The member count of an earlier answer with the same since."}}, answer: object(api.Recent{})},
		"/v1/maps/{name}/diff": {id: "diff", summary: "The keys of which another member has something else.",
			query:  []parameter{{"member", required, "The other member."}, typed, times, array, keys},
			answer: content{jsonType: {[]node.Difference{}, []inspect.TypedDifference{}}, linesType: {node.Difference{}, inspect.TypedDifference{}, api.Error{}}}},

		"/v1/maps/{name}/put": {id: "putEntry", summary: "Write one entry, on all hosts. The body may have 1 MiB.", body: object(Write{}), answer: report,
			query: []parameter{key, {"value", text, "The value as a text, in place of a body."}, counters, strict, wait}},
		"/v1/maps/{name}/delete": {id: "deleteEntry", summary: "Delete one key, on all hosts. The body may have 1 MiB.", body: object(Write{}), answer: report,
			query: []parameter{key, strict, wait}},
		"/v1/maps/{name}/load": {id: "loadEntries", summary: "Write or delete many entries. The body may have 4 GiB, 20 million entries, and 1 MiB in an entry.",
			body:   content{jsonType: {[]Write{}}, linesType: {Write{}}, textType: nil},
			answer: content{jsonType: {node.WriteReport{}}, linesType: {node.WriteReport{}, api.Error{}}},
			query: []parameter{{"typed", boolean, "The body has Writes. Otherwise it may also be a list of keys, and Writes that look like a dump in hex are read as one."}, wait, counters,
				{"delete", boolean, "Delete the keys of the list or of the Writes in the body."},
				{"allow", text, "The words with which refusals tell you to answer single doubts, between commas."},
				{"value", text, "The value for the keys of a list, and for Writes without one."},
				{"replace", boolean, "Delete the entries that the body lacks."}, {"force", boolean, "Let replace delete most entries, or all of them."},
				{"dry_run", boolean, "Check and count, but write nothing."}, strict,
				{"except", text, "Addresses and prefixes to cut out of a list, between commas."}, {"column", text, "The number or heading of the column that has the keys."},
				{"progress", boolean, "Answer in lines: partial reports, and then the last report or an Error."}}},
		"/v1/maps/{name}/undo": {id: "undo", summary: "Restore what some writes and deletes have replaced, on all hosts.", answer: object(node.UndoReport{}),
			query: []parameter{{"since", required, "Select the changes from this time on: an age such as 10m, or a date of RFC 3339."}, {"until", text, "Leave later changes alone."},
				{"by", text, "Select only the changes of these members, between commas."}, {"dry_run", boolean, "Count, but write nothing."},
				{"force", boolean, "Go on although this member's history may be incomplete."}, wait}},
		"/v1/maps/{name}/scan": {id: "scanMap", summary: "Compare the kernel map with the store now.", answer: object(node.ScanReport{})},

		"/v1/roles/{role}": {id: "setRole", summary: "Take over, or go on standby.", answer: object(api.Roles{}),
			query: []parameter{{"map", repeated, "Only these maps, and not all with apply=takeover."}}},
		"/v1/members/{node}/handover": {id: "handOver", summary: "Have a member fill its maps, and go on standby.", answer: object(node.HandoverReport{})},
		"/v1/members/{node}/remove":   {id: "removeMember", summary: "Count a member that is gone as one that left.", answer: object(api.Removed{})},
		"/v1/clusters/{seed}/merge":   {id: "mergeClusters", summary: "Make this cluster and another one a single cluster.", answer: object(api.Merged{})},
		"/v1/sync":                    {id: "sync", summary: "Run anti-entropy with all members now.", answer: object(api.Synced{})},
		"/v1/leave": {id: "leave", summary: "Leave the cluster for good, and end.", answer: object(api.Leaving{}),
			query: []parameter{{"force", boolean, "Leave although no other member has this one's layout of a map."}}},

		"/v1/keys":                      {id: "listKeys", summary: "The fingerprints of each member's encryption keys.", answer: keyring},
		"/v1/keys/install":              {id: "installKey", summary: "Give all members the key in the body: base64, of at most 4 KiB.", body: plain, answer: keyring},
		"/v1/keys/{fingerprint}/use":    {id: "useKey", summary: "Make all members encrypt with a key.", answer: keyring},
		"/v1/keys/{fingerprint}/remove": {id: "removeKey", summary: "Make all members forget a key.", answer: keyring},
	}
}
