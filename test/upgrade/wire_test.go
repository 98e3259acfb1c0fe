package upgrade

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestReleasedDecoders gives the fullest message of each encoder, as a member of a release gets it,
// to the decoder in that release's source. A release may skip a kind that it does not know, but
// must reject nothing.
func TestReleasedDecoders(t *testing.T) {
	const firstSet = wire.CapMapTypes | wire.CapGuests | wire.CapDrops | wire.CapPast |
		wire.CapTickets | wire.CapUnresolved | wire.CapOptionalFields
	capabilities := map[string]wire.Capabilities{
		"e4603e4": wire.ImpliedCapabilities(wire.Protocol2, "a-f123456789abcdef"),
		"9fb8e93": wire.ImpliedCapabilities(wire.Protocol, "a-f123456789abcdef"),
		"7e80a18": wire.ImpliedCapabilities(wire.Protocol, "a-m123456789abcdef"),
		"54675af": wire.ImpliedCapabilities(wire.Protocol, "a-o123456789abcdef"),
		"8827b2b": firstSet,
		"77fac33": firstSet | wire.CapFoldedDigests,
		"f440f12": firstSet | wire.CapFoldedDigests,
		"today":   wire.AllCapabilities,
	}
	for _, commit := range append(Releases(), "today") {
		name := fmt.Sprintf("%.7s", commit)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			to, listed := capabilities[name]
			if !listed {
				t.Fatal("add the capabilities that this release announces")
			}
			source := root
			if commit != "today" {
				need.Commit(t, commit)
				source = filepath.Join(t.TempDir(), "source")
				if err := agenttest.Checkout(t.Context(), source, commit); err != nil {
					t.Fatal(err)
				}
			}
			messages := fullestMessages(t, to)
			truncated := slices.Clone(messages) // these show that a decoder ran
			for i, m := range messages {
				truncated[i].Bytes = m.Bytes[:len(m.Bytes)-1]
			}
			results := decodeIn(t, source, slices.Concat(messages, truncated))
			for i, m := range messages {
				switch {
				case results[i] == "unknown" && commit != "today":
					t.Logf("%s is unknown", m.Encoder)
				case results[i] != "":
					t.Errorf("%s: %s", m.Encoder, results[i])
				case results[len(messages)+i] == "":
					t.Errorf("%s: accepted without its last byte", m.Encoder)
				}
			}
		})
	}
}

// TestEveryEncoderIsTried: a new encoder cannot escape TestReleasedDecoders.
func TestEveryEncoderIsTried(t *testing.T) {
	var tried []string
	for _, m := range fullestMessages(t, wire.AllCapabilities) {
		tried = append(tried, m.Encoder)
	}
	encoders := wireFunctions(t, root, "Encode")
	for _, name := range encoders {
		if !slices.Contains(tried, name) {
			t.Errorf("add wire.%s to fullestMessages", name)
		}
	}
	if len(encoders) < len(tried) {
		t.Errorf("found only these encoders: %q", encoders)
	}
}

// message is the output of an encoder. Encoder and Decoder name functions of package wire.
type message struct {
	Encoder, Decoder string
	Bytes            []byte
}

// fullestMessages returns a message of each encoder, for a member with these capabilities. The
// literals have only the fields whose values a decoder restricts; full sets all others.
func fullestMessages(t *testing.T, to wire.Capabilities) []message {
	cluster := wire.Cluster{ID: "0123456789abcdef"}
	meta := full(t, wire.Meta{Protocol: wire.Protocol, BootID: wire.NewBootID(make([]byte, 4), 1e18), Cluster: cluster})
	from, now := meta.Name(), time.Unix(1e9, 0)
	digests, buckets, prints := make([]uint64, crdt.Buckets), wire.NewBits(crdt.Buckets), wire.Prints{}.Append(1)
	buckets.Set(0)

	shape, entry := full(t, wire.Map{}), full(t, crdt.Entry{})
	var writer wire.BatchWriter
	var chunk wire.BucketChunk
	writer.Reset(from, &shape)
	for i, deleted := range []bool{true, false} {
		entry.Deleted = deleted
		writer.AddEntry(0, entry, wire.MaxFrameBytes)
		chunk.Mark(i, true, true)
	}
	batch := writer.Encode(to, 1, true, 1)
	chunk = full(t, chunk)
	want := full(t, wire.SyncWant{Buckets: buckets, Empty: buckets})
	if !to.Has(wire.CapFoldedDigests) { // Only a session that the other member has folded has a size.
		want.Size = 0
	}

	messages := []message{
		{"Ack.Encode", "Open", full(t, wire.Ack{}).Encode(from)},
		{"Answer.Encode", "Open", full(t, wire.Answer{}).Encode(from)},
		{"Ask.Encode", "Open", full(t, wire.Ask{}).Encode(from)},
		{"BatchWriter.Encode", "Open", batch},
		{"Card.Encode", "Open", full(t, wire.Card{Seeds: []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:1")}}).Encode(from)},
		{"Goodbye.Encode", "Open", full(t, wire.Goodbye{}).Encode(from)},
		{"Invite.Encode", "Open", full(t, wire.Invite{From: cluster, To: cluster}).Encode(from)},
		{"State.EncodeFor", "Open", full(t, wire.State{}).EncodeFor(to, from)},
		{"SyncChunk.Encode", "Open", full(t, wire.SyncChunk{}).Encode(from)},
		{"SyncEnd.Encode", "Open", full(t, wire.SyncEnd{}).Encode(from)},
		{"SyncLack.Encode", "Open", full(t, wire.SyncLack{Newer: []byte("hash-keywalltime")}).Encode(from)},
		{"SyncParts.Encode", "Open", full(t, wire.SyncParts{Buckets: buckets, Sums: prints}).Encode(from)},
		{"SyncPrints.Encode", "Open", full(t, wire.SyncPrints{At: wire.FramePrints, Total: wire.FramePrints + 1, Prints: prints}).Encode(from)},
		{"SyncRefuse.Encode", "Open", full(t, wire.SyncRefuse{}).Encode(from)},
		{"SyncStart.Encode", "Open", full(t, wire.SyncStart{Digests: digests}).Encode(from)},
		{"SyncWant.Encode", "Open", want.Encode(from)},
		{"Ways.Encode", "Open", full(t, wire.Ways{}).Encode(from)},

		{"BucketChunk.Encode", "DecodeBucketChunk", chunk.Encode(batch)},
		{"Copy.Encode", "DecodeCopy", full(t, wire.Copy{}).Encode()},
		{"HandoverAsk.Encode", "DecodeHandoverAsk", full(t, wire.HandoverAsk{}).Encode()},
		{"HandoverState.Encode", "DecodeHandoverState", full(t, wire.HandoverState{}).Encode()},
		{"Holdings.Encode", "DecodeHoldings", full(t, wire.Holdings{}).Encode(to)},
		{"KeyState.Encode", "DecodeKeyState", full(t, wire.KeyState{Keys: []string{"0123456789abcdef"}}).Encode()},
		{"Meta.EncodeForGuest", "DecodeMeta", meta.EncodeForGuest()},
		{"Past.Encode", "DecodePast", full(t, wire.Past{}).Encode()},
		{"Roster.Encode", "DecodeRoster", full(t, wire.Roster{Gone: []wire.Gone{{Meta: meta, State: wire.Left, Since: now}}}).Encode(to)},
		{"RosterAsk.Encode", "DecodeHoldingsAsk", full(t, wire.RosterAsk{}).Encode(to)},
		{"Summaries.Encode", "DecodeSummaries", full(t, wire.Summaries{}).Encode()},
		{"SummariesAsk.Encode", "DecodeSummariesAsk", full(t, wire.SummariesAsk{}).Encode()},
		{"Summary.Encode", "DecodeSummary", full(t, wire.Summary{Roster: wire.Roster{Gone: []wire.Gone{{Meta: meta, State: wire.Left, Since: now}}}}).Encode()},
		{"Survey.Encode", "DecodeSurvey", full(t, wire.Survey{}).Encode()},
		{"SurveyAsk.Encode", "DecodeSurveyAsk", full(t, wire.SurveyAsk{}).Encode()},
		{"View.Encode", "DecodeView", full(t, wire.View{Members: []wire.MemberView{{State: wire.Alive, LastSync: now}}}).Encode(to)},
		{"ViewAsk.Encode", "DecodeViewAsk", full(t, wire.ViewAsk{}).Encode()},

		{"EncodeBucketAsk", "DecodeBucketAsk", wire.EncodeBucketAsk(shape.Name, 1, 1)},
		{"EncodeBuckets", "DecodeBuckets", wire.EncodeBuckets(digests)},
		{"EncodeBucketsAsk", "DecodeBucketsAsk", wire.EncodeBucketsAsk(to, shape)},
		{"EncodeCopyAsk", "DecodeCopyAsk", wire.EncodeCopyAsk(shape.Name, entry.Key)},
		{"EncodeHoldingsAsk", "DecodeHoldingsAsk", wire.EncodeHoldingsAsk(true)},
		{"EncodeKeyAsk", "DecodeKeyAsk", wire.EncodeKeyAsk(entry.Key)},
		{"EncodeNothing", "DecodeNothing", wire.EncodeNothing()},
		{"EncodeRemoveAsk", "DecodeRemoveAsk", wire.EncodeRemoveAsk(meta.Node)},
		{"EncodeTicket", "DecodeTicket", wire.EncodeTicket(1)},
	}
	if to.Has(wire.CapMapTypes) { // a push/pull with the first release is translated, and has none of these
		guest := meta
		guest.Protocol = wire.Protocol2
		messages = append(messages,
			message{"State.Encode", "Open", full(t, wire.State{}).Encode(from)},
			message{"Meta.Encode", "DecodeMeta", meta.Encode()},
			message{"Meta.EncodeAsGuest", "DecodeMeta", guest.EncodeAsGuest()})
	}
	return messages
}

// full sets each zero field of a value, at any depth, to 1, true, "x" or a list of one such
// element. It fails the test at a field that it cannot set.
func full[T any](t *testing.T, value T) T {
	fill(t, reflect.ValueOf(&value).Elem(), fmt.Sprintf("%T", value))
	return value
}

func fill(t *testing.T, v reflect.Value, path string) {
	opaque := !v.CanSet() || v.Type() == reflect.TypeFor[time.Time]()
	switch kind := v.Kind(); {
	case opaque:
		if v.IsZero() {
			t.Fatalf("set %s in fullestMessages", path)
		}
	case kind == reflect.Struct:
		for i := range v.NumField() {
			// The encoders cannot read what package crdt does not export.
			if field := v.Type().Field(i); field.PkgPath != reflect.TypeFor[crdt.Mark]().PkgPath() {
				fill(t, v.Field(i), path+"."+field.Name)
			}
		}
	case kind == reflect.Slice, kind == reflect.Array:
		if v.Len() == 0 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		fill(t, v.Index(0), path+"[0]")
	case kind == reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		fill(t, v.Elem(), path)
	case !v.IsZero():
	case kind == reflect.Bool:
		v.SetBool(true)
	case kind == reflect.String:
		v.SetString("x")
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	default:
		t.Fatalf("set %s in fullestMessages", path)
	}
}

// wireFunctions returns the functions and methods (Type.Name) of a source tree's package wire whose
// names begin with prefix.
func wireFunctions(t *testing.T, source, prefix string) (names []string) {
	files, err := filepath.Glob(filepath.Join(source, "gossip/wire/*.go"))
	if err != nil {
		t.Fatal(err)
	}
	declaration := regexp.MustCompile(`(?m)^func (?:\((?:\w+ )?\*?(\w+)\) )?(` + prefix + `\w*)`)
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		for _, match := range declaration.FindAllStringSubmatch(readText(t, file), -1) {
			names = append(names, strings.TrimPrefix(match[1]+"."+match[2], "."))
		}
	}
	return names
}

// decodeIn runs testdata/decode.go.txt in a source tree, and returns its result for each message.
func decodeIn(t *testing.T, source string, messages []message) (results []string) {
	files := map[string]string{"decode/main.go": readText(t, "testdata/decode.go.txt")}
	if decoders := wireFunctions(t, source, "Decode"); len(decoders) > 0 {
		text := readText(t, "testdata/decode_wire.go.txt") + "var decoders = map[string]any{\n"
		for _, name := range decoders {
			if !strings.Contains(name, ".") {
				text += fmt.Sprintf("%q: wire.%s,\n", name, name)
			}
		}
		files["decode/decode.go"] = text + "}\n"
	} else {
		files["gossip/decode_first.go"] = readText(t, "testdata/decode_first.go.txt")
		files["decode/decode.go"] = `package main; import "github.com/mapgossip/mapgossip/gossip"; var decode = gossip.Decode`
	}
	overlay := make(map[string]string) // it leaves the source tree unchanged
	for path, text := range files {
		overlay[path] = tempFile(t, []byte(text))
	}
	// The flags are those of lab.Build, so that both use the same compiled packages.
	command := exec.Command("go", "run", "-trimpath", "-overlay", tempFile(t, marshal(t, map[string]any{"Replace": overlay})), "./decode")
	command.Dir, command.Env = source, append(os.Environ(), "CGO_ENABLED=0")
	command.Stdin, command.Stderr = bytes.NewReader(marshal(t, messages)), t.Output()
	out, err := command.Output()
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(out, &results); err != nil {
		t.Fatal(err)
	}
	return results
}

func readText(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func tempFile(t *testing.T, content []byte) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func marshal(t *testing.T, value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return text
}
