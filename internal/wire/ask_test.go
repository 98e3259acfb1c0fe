package wire

import (
	"bytes"
	"errors"
	"reflect"
	"runtime"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

func sampleCopy() Copy {
	return Copy{Known: true, Pending: true, Kernel: KernelValue{Read: true, Present: true, Value: []byte("fedcba9876543210")}, Entry: crdt.Entry{
		Key: []byte("key-0001"), Value: []byte("0123456789abcdef"), Version: crdt.Version{Time: crdt.Timestamp{Wall: 1_700_000_000_000_000_000, Logical: 2}, Member: "host-b"}}}
}

func sampleView() View {
	return View{Maps: []MapView{{Name: "flows", Digest: crdt.Digest{1, 2, 3}, Entries: 300, Tombstones: 2, Pending: 1}},
		Members: []MemberView{{"host-b", Alive, true, time.Unix(0, 1_700_000_000_000_000_000).UTC()}, {Node: "host-c", State: Dead}}}
}

func sampleHoldings() Holdings {
	return Holdings{Maps: []Holding{{"flows", crdt.Digest{1, 2, 3}, Missing{Waiting: 300, Evicted: 2}}, {Name: "nat"}}, Lacking: []string{"acl"}}
}

func sampleRoster() Roster {
	return Roster{
		Holdings: sampleHoldings(),
		Parts:    []Part{{Map: "flows", Members: []string{"edge", "lb-*"}, Role: RoleStandby, Deaf: true, Mute: true}, {Map: "acl", LeftOut: true}},
		Gone: []Gone{{Meta: Meta{Protocol: Protocol, Node: "host-c", BootID: "m0123456789abcde", Start: 1_700_000_000_000_000_000, Version: "v1", Zone: "east"},
			Addr: "192.0.2.3:7946", State: Left, Since: time.Unix(0, 1_700_000_001_000_000_000).UTC(), Removed: true}},
	}
}

func sampleNeighbourRoster() Roster {
	return Roster{Holdings: sampleHoldings(), Clock: 1_700_000_002_000_000_000, Equal: []Comparison{{"flows", 1500 * time.Millisecond}}}
}

func samplePast() Past {
	return Past{{ID: PastID("host-c"), Start: 1_700_000_000_000_000_000, Since: 1_700_000_001, Left: true}, {ID: PastID("host-d"), Removed: true}}
}

func sampleKeys() KeyState {
	return KeyState{Keys: []string{"0011223344556677", "8899aabbccddeeff"}, Kept: true, Problem: "disk full"}
}

func sampleHandover() HandoverState {
	return HandoverState{Role: RoleActive, To: "lb-3", From: "lb-1", Busy: true, Written: 70000, Faults: []string{"map flows: full"}}
}

func sampleHandoverAsk() HandoverAsk { return HandoverAsk{HandoverCheck, []string{"flows", "reverse"}} }

func sampleSurveyAsk() SurveyAsk { return SurveyAsk{7, "/sys/fs/bpf/lb/services", "services"} }

func sampleSurvey() Survey {
	return Survey{Shared: []string{"/sys/fs/bpf/lb/flows"}, Suspects: []SuspectBytes{{"flows", "it looks like a time", []string{"value.seen: time", "value.seen: same"}}},
		Digest: KernelDigest{"hash", 70000, 1 << 63, []uint64{0, 1 << 40}}}
}

// sampleBodies is one answer of each kind; the map of the bucket has keys of 2 and
// values of 3 bytes, and the bucket is that of k1.
func sampleBodies() map[string][]byte {
	b := sampleBatch()
	b.Entries = b.Entries[:1]
	w := newBody(6, 512)
	w.int(9)
	w.uint(70000)
	w.flag(true)
	w.blob([]byte{1})
	w.blob([]byte{0})
	w.blob(b.Encode(sampleSender))
	digests := newBody(1, 8*crdt.Buckets)
	digests.blob(make([]byte, 8*crdt.Buckets))
	return map[string][]byte{"held": sampleCopy().Encode(), "view": sampleView().Encode(), "keys": sampleKeys().Encode(), "bucket": w.body(), "buckets": digests.body(),
		"holdings": sampleHoldings().Encode(), "roster": sampleRoster().Encode(), "past": samplePast().Encode(),
		"handover": sampleHandover().Encode(), "handover-ask": sampleHandoverAsk().Encode(), "ticket": EncodeTicket(1<<63 + 5),
		"survey": sampleSurvey().Encode(), "survey-ask": sampleSurveyAsk().Encode(),
		"roster-ask": RosterAsk{true, 1 << 40}.Encode(), "neighbour": sampleNeighbourRoster().Encode()}
}

var small = Map{Name: "flows", Type: "hash", KeyBytes: 2, ValueBytes: 3}

// decodeBody decodes an answer of a kind.
func decodeBody(name string, body []byte) (any, error) {
	switch name {
	case "held":
		return DecodeCopy(body, []byte("key-0001"))
	case "view":
		return DecodeView(body)
	case "keys":
		return DecodeKeyState(body)
	case "holdings":
		return DecodeHoldings(body)
	case "roster":
		return DecodeRoster(body)
	case "roster-ask":
		return DecodeRosterAsk(body)
	case "neighbour":
		return DecodeRoster(body)
	case "ticket":
		return DecodeTicket(body)
	case "past":
		return DecodePast(body)
	case "handover":
		return DecodeHandoverState(body)
	case "survey":
		return DecodeSurvey(body)
	case "survey-ask":
		return DecodeSurveyAsk(body)
	case "handover-ask":
		return DecodeHandoverAsk(body)
	case "bucket":
		return DecodeBucketChunk(body, &small, crdt.BucketOf([]byte("k1")))
	}
	return DecodeBuckets(body)
}

// Members of different versions ask each other: these bytes do not change.
func TestAnswersRoundTrip(t *testing.T) {
	want := map[string]any{"held": sampleCopy(), "view": sampleView(), "keys": sampleKeys(), "buckets": make([]uint64, crdt.Buckets), "holdings": sampleHoldings(), "roster": sampleRoster(), "past": samplePast(),
		"handover": sampleHandover(), "handover-ask": sampleHandoverAsk(), "ticket": uint64(1<<63 + 5), "survey": sampleSurvey(), "survey-ask": sampleSurveyAsk(),
		"roster-ask": RosterAsk{true, 1 << 40}, "neighbour": sampleNeighbourRoster()}
	for name, body := range sampleBodies() {
		wantGolden(t, "answer-"+name, body)
		got, err := decodeBody(name, body)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if w := want[name]; w != nil && !reflect.DeepEqual(got, w) {
			t.Errorf("%s: %+v, want %+v", name, got, w)
		}
		for cut := 0; cut < len(body); cut += 1 + len(body)/500 {
			if _, err := decodeBody(name, body[:cut]); !errors.Is(err, ErrMalformed) {
				t.Fatalf("%s cut to %d bytes: %v", name, cut, err)
			}
		}
	}
	got, err := decodeBody("bucket", sampleBodies()["bucket"])
	b, _ := got.(BucketChunk)
	if err != nil || len(b.Entries) != 1 || b.Floor != 9 || b.Next != 70000 || !b.More {
		t.Fatalf("bucket: %+v, %v", got, err)
	}
	if pending, evicted := b.Lacks(0); !pending || evicted {
		t.Errorf("pending %v, evicted %v", pending, evicted)
	}
	if _, err := DecodeBucketChunk(sampleBodies()["bucket"], &flows, crdt.BucketOf([]byte("k1"))); !errors.Is(err, ErrMalformed) {
		t.Errorf("entries of another shape: %v", err)
	}
	if _, err := DecodeBucketChunk(sampleBodies()["bucket"], &small, 0); !errors.Is(err, ErrMalformed) {
		t.Errorf("entries of another bucket: %v", err)
	}
}

// TestLaterFactsAreSkipped: a later version may say more of its part in a map.
func TestLaterFactsAreSkipped(t *testing.T) {
	w := newBody(3, 64)
	w.blob(Holdings{}.Encode())
	w.array(1)
	w.array(2)
	w.text("flows")
	w.array(2)
	w.text("colour=red")
	w.text(factDeaf)
	w.array(0)
	got, err := DecodeRoster(w.body())
	if want := (Roster{Parts: []Part{{Map: "flows", Deaf: true}}}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
}

// TestGoneOutdates: a removal counts for the run that was removed, and for those before it.
func TestGoneOutdates(t *testing.T) {
	run := func(start int64, id string) Meta { return Meta{Node: "a", BootID: id, Start: start} }
	dead, left, removed := Gone{Meta: run(1, "x"), State: Dead}, Gone{Meta: run(1, "x"), State: Left}, Gone{Meta: run(1, "x"), State: Left, Removed: true}
	order := []Gone{dead, left, removed, {Meta: run(2, "y"), State: Dead}}
	for i, a := range order {
		for j, b := range order {
			if a.Outdates(b) != (i > j) {
				t.Errorf("%+v outdates %+v: %t", a, b, i <= j)
			}
		}
	}
}

func TestHostileTextIsMadeReadable(t *testing.T) {
	decoded, err := decodeAny(Answer{Status: AnswerFailed, Reason: "a\x1b[2J\nb\xff"}.Encode(sampleSender))
	if a, _ := decoded.(Answer); err != nil || a.Reason != "a?[2J?b\uFFFD" {
		t.Errorf("%v, %v", decoded, err)
	}
	v := sampleView()
	v.Members[0].Node = "host\x1b"
	if _, err := DecodeView(v.Encode()); !errors.Is(err, ErrMalformed) {
		t.Errorf("a member with a name that clears screens: %v", err)
	}
}

// FuzzAnswer decodes anything as an answer of each kind.
func FuzzAnswer(f *testing.F) {
	for name, body := range sampleBodies() {
		f.Add(name, body)
	}
	f.Fuzz(func(t *testing.T, name string, body []byte) {
		body = bytes.Clone(body)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := decodeBody(name, body)
		runtime.ReadMemStats(&after)
		if spent := after.TotalAlloc - before.TotalAlloc; spent > 128<<10+64*uint64(len(body)) {
			t.Fatalf("%d bytes of input cost %d bytes of memory", len(body), spent)
		}
		if err != nil && !errors.Is(err, ErrMalformed) && !errors.Is(err, ErrUnknownKind) {
			t.Fatalf("error of another kind: %v", err)
		}
	})
}
