//go:build linux

package capture

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

const (
	selfTestKeyBytes   = 8
	selfTestValueBytes = 16
	// selfTestEntries is the capacity of the self-test's maps. An LRU map reserves free elements for each CPU,
	// so a small map would evict the test's few keys.
	selfTestEntries = 1024
	// selfTestWait is how long the self-test waits for a record to wake the reader. Real hardware needs less
	// than 2 s, and emulated machines need more.
	selfTestWait = 10 * time.Second
	// selfTestAttempts limits the repeats of a disturbed self-test. Map writes of other programs can make the
	// recursion guard skip a hook during the test.
	selfTestAttempts = 20
)

type (
	selfTestKey   [selfTestKeyBytes]byte
	selfTestValue [selfTestValueBytes]byte
)

// selfTestMap describes the self-test's private map of a type. Keys have selfTestKeyBytes, or 4 bytes in an
// array.
func selfTestMap(mapType string) *ebpf.MapSpec {
	spec := &ebpf.MapSpec{
		Name: "mapgossip_test", Type: ebpf.Hash,
		KeySize: selfTestKeyBytes, ValueSize: selfTestValueBytes, MaxEntries: selfTestEntries,
	}
	switch mapType {
	case bpfmap.TypeLRUHash:
		spec.Type = ebpf.LRUHash
	case bpfmap.TypeArray:
		spec.Type, spec.KeySize = ebpf.Array, 4
	case bpfmap.TypeLPMTrie:
		spec.Type, spec.Flags = ebpf.LPMTrie, bpfNoPrealloc
	case bpfmap.TypeRHash:
		spec.Type, spec.Flags = sys.TypeRHash, bpfNoPrealloc
	case bpfmap.TypePerCPUHash:
		spec.Type = ebpf.PerCPUHash
	case bpfmap.TypeLRUPerCPUHash:
		spec.Type = ebpf.LRUCPUHash
	case bpfmap.TypePerCPUArray:
		spec.Type, spec.KeySize = ebpf.PerCPUArray, 4
	}
	return spec
}

// bpfNoPrealloc is BPF_F_NO_PREALLOC, which every LPM trie and rhash needs.
const bpfNoPrealloc = 1

// testKey returns one of the test's keys: a full prefix in an LPM trie, an
// index in an array.
func (t *selfTest) testKey(n uint32) selfTestKey {
	var key selfTestKey
	if t.mapType == bpfmap.TypeLPMTrie {
		binary.NativeEndian.PutUint32(key[:4], 32)
		binary.NativeEndian.PutUint32(key[4:], n)
	} else {
		binary.NativeEndian.PutUint32(key[:4], n)
	}
	return key
}

// bytes returns the key in the size of the map's keys.
func (t *selfTest) bytes(key selfTestKey) []byte { return key[:t.m.KeySize()] }

// values formats values for a batch call of cilium/ebpf. For a per-CPU map, it repeats each value for every
// CPU.
func (t *selfTest) values(values ...selfTestValue) []selfTestValue {
	if !t.perCPU() {
		return values
	}
	var all []selfTestValue
	for _, v := range values {
		all = append(all, slices.Repeat([]selfTestValue{v}, ebpf.MustPossibleCPU())...)
	}
	return all
}

// value formats one value for an update through cilium/ebpf.
func (t *selfTest) value(v selfTestValue) any {
	if t.perCPU() {
		return t.values(v)
	}
	return v
}

// valueBuffer returns a destination for a lookup through cilium/ebpf.
func (t *selfTest) valueBuffer() any {
	if t.perCPU() {
		return &[]selfTestValue{}
	}
	return &selfTestValue{}
}

func (t *selfTest) perCPU() bool { return bpfmap.Shape{Type: t.mapType}.IsPerCPU() }

// selfTestShape returns the largest shape of the private maps, from which the
// size of records is computed.
func selfTestShape() bpfmap.Shape {
	return bpfmap.Shape{KeyBytes: selfTestKeyBytes, ValueBytes: selfTestValueBytes}
}

// wantRecord is a record that an operation of the self-test must cause.
type wantRecord struct {
	kind  recordKind
	key   selfTestKey
	value selfTestValue // value is compared only for recordUpdated.
}

// selfTest is one attempt to test the hooks of a map type on a private map.
type selfTest struct {
	capture *capture
	mapType string // mapType is the type of the private map.
	slot    uint32
	m       *ebpf.Map
	id      uint32 // id is the kernel's ID of the private map.
	woken   bool   // woken is set from a wake-up until the ring is empty; the kernel sends no further wake-up meanwhile.
}

// errMissed means that the recursion guard disturbed a self-test, which should be repeated.
var errMissed = errors.New("the kernel skipped a capture program")

// selfTest tests the attached programs on private maps. The programs must record each change completely,
// skip failed operations (ModeFexit), and skip the writes of c.writer. The test also registers this process
// with the programs as the agent.
//
// Each map type has its own test. If it fails, maps of that type are left to
// the scan. An error is returned only if no type is left: it wraps
// ErrUnsupported and names the failed step. No other reader may use the ring.
// Afterwards the reader is marked idle.
func (c *capture) selfTest(slot uint32) error {
	for _, mapType := range slices.Clone(c.types) {
		var err error
		if (bpfmap.Shape{Type: mapType}).Evicts() {
			err = c.testEviction(mapType, slot)
		}
		if err == nil {
			err = c.test(mapType, slot, (*selfTest).drain, (*selfTest).captures, (*selfTest).recognisesOwn)
		}
		if err != nil {
			if err := c.refuse(mapType, err); err != nil {
				return err
			}
		}
	}
	return c.err()
}

// selfTestTaken tests a capture that was taken over. The ring may hold undelivered records or be full, so
// the test does not use it. The test only registers this process with the programs, which shows that they
// run.
func (c *capture) selfTestTaken(slot uint32) error {
	for _, mapType := range c.types {
		if err := c.test(mapType, slot, (*selfTest).learnsOwn); err != nil {
			return err
		}
	}
	return nil
}

// testEviction overfills an LRU map, and removes the eviction hook if no correct record arrives.
// Afterwards, this process must register with the programs again.
func (c *capture) testEviction(mapType string, slot uint32) error {
	h := hookNamed("lru_evict")
	if !c.hooked(h) {
		return nil
	}
	err := c.test(mapType, slot, (*selfTest).drain, (*selfTest).evicts)
	if err == nil {
		return nil
	}
	c.noteMissing(h, err.Error())
	return c.unhook(h)
}

// test runs the steps, and repeats them if the kernel skipped a program at the
// same time.
func (c *capture) test(mapType string, slot uint32, steps ...func(*selfTest) error) error {
	for attempt := 1; ; attempt++ {
		err := c.testOnce(mapType, slot, steps)
		if !errors.Is(err, errMissed) {
			return err
		}
		if attempt == selfTestAttempts {
			return fmt.Errorf("test the capture programs: %w in each of %d attempts: %w", errMissed, attempt, sys.Refusal{Cause: "this host writes " + mapType + " maps too fast"})
		}
	}
}

func (c *capture) testOnce(mapType string, slot uint32, steps []func(*selfTest) error) (err error) {
	skips, err := c.readSkips()
	if err != nil {
		return fmt.Errorf("test the capture programs: %w: %w", err, bpfmap.ErrUnsupported)
	}
	m, err := ebpf.NewMap(selfTestMap(mapType))
	if err != nil {
		return explainRefusal("test the capture programs: create a private map", err)
	}
	defer m.Close()
	id, err := mapID(m)
	if err != nil {
		return fmt.Errorf("test the capture programs: %w: %w", err, bpfmap.ErrUnsupported)
	}
	if err := errors.Join(c.forgetOwnProcess(), c.setReaderIdle(true), c.setNameWriters(false)); err != nil {
		return fmt.Errorf("test the capture programs: %w: %w", err, bpfmap.ErrUnsupported)
	}
	if err := c.watch(id, slot); err != nil {
		return fmt.Errorf("test the capture programs: %w: %w", err, bpfmap.ErrUnsupported)
	}
	defer func() {
		if unwatchErr := c.unwatch(id); unwatchErr != nil && err == nil {
			err = fmt.Errorf("test the capture programs: %w: %w", unwatchErr, bpfmap.ErrUnsupported)
		}
	}()

	t := &selfTest{capture: c, mapType: mapType, slot: slot, m: m, id: id}
	for _, step := range steps {
		if err = step(t); err != nil {
			break
		}
	}
	if err == nil {
		return nil
	}
	if after, skipErr := c.readSkips(); skipErr == nil && after > skips {
		return errMissed
	}
	return fmt.Errorf("test the capture programs: %w: %w", err, bpfmap.ErrUnsupported)
}

// next reads a record that must be there already: the programs run within the
// system call that they capture.
func (t *selfTest) next() (record, error) {
	ring := t.capture.ring
	sample := ring.peek(ring.end())
	if sample == nil {
		return record{}, errors.New("no record in the ring")
	}
	deadline := time.Now().Add(selfTestWait)
	for !t.woken {
		left := time.Until(deadline)
		if left <= 0 {
			return record{}, fmt.Errorf("the record woke nobody within %v", selfTestWait)
		}
		var err error
		if t.woken, err = ring.wait(left); err != nil {
			return record{}, fmt.Errorf("read the ring: %w", err)
		}
	}
	got, err := decodeRecord(bytes.Clone(sample))
	ring.skip()
	t.woken = ring.available() > 0
	return got, err
}

// expectEmpty returns an error if the ring still holds a record.
func (t *selfTest) expectEmpty() error {
	if t.capture.ring.available() == 0 {
		return nil
	}
	got, err := t.next()
	if err != nil {
		return err
	}
	return fmt.Errorf("a record too many: kind %d, key %x", got.kind, got.key)
}

// drain removes records of an earlier attempt.
func (t *selfTest) drain() error {
	ring := t.capture.ring
	for end := ring.end(); ring.peek(end) != nil; {
		ring.skip()
	}
	return nil
}

func (w wantRecord) check(got record, slot uint32) error {
	switch {
	case got.slot != slot:
		return fmt.Errorf("the record says map %d, not %d", got.slot, slot)
	case got.kind != w.kind:
		return fmt.Errorf("the record says kind %d, not %d", got.kind, w.kind)
	case w.kind != recordDrained && !bytes.Equal(got.key, w.key[:len(got.key)]):
		return fmt.Errorf("the record says key %x, not %x", got.key, w.key)
	case w.kind == recordUpdated && !bytes.Equal(got.value, w.value[:]):
		return fmt.Errorf("the record says value %x, not %x", got.value, w.value)
	}
	return nil
}

// step is one operation and the records that it must cause.
type step struct {
	name string
	hook string // hook names an optional hook without which the step is skipped. If it is empty, the step always runs.
	do   func() error
	want []wantRecord
}

// captures runs every operation of the map type once.
func (t *selfTest) captures() error {
	for _, step := range t.steps() {
		if step.hook != "" && !t.capture.hooked(hookNamed(step.hook)) {
			continue
		}
		err := step.do()
		if step.hook != "" && errors.Is(err, ebpf.ErrNotSupported) {
			continue // lookup_and_delete of a hash map needs Linux 5.14
		}
		if err != nil {
			return fmt.Errorf("step %q: %w", step.name, err)
		}
		for _, want := range step.want {
			got, err := t.next()
			if err != nil {
				return fmt.Errorf("step %q: %w", step.name, err)
			}
			if err := want.check(got, t.slot); err != nil {
				return fmt.Errorf("step %q: %w", step.name, err)
			}
		}
		if err := t.expectEmpty(); err != nil {
			return fmt.Errorf("step %q: %w", step.name, err)
		}
	}
	return nil
}

func (t *selfTest) steps() []step {
	one, two, three := t.testKey(1), t.testKey(2), t.testKey(3)
	first, second := selfTestValue{1, 15: 0xff}, selfTestValue{2, 15: 0xfe}

	overwrite := step{"overwrite", "", func() error { return t.m.Update(t.bytes(one), t.value(second), ebpf.UpdateAny) },
		[]wantRecord{t.updated(one, second)}}
	exists := step{"insert of a key that exists", "", func() error {
		return wantError(t.m.Update(t.bytes(one), t.value(first), ebpf.UpdateNoExist), ebpf.ErrKeyExist)
	}, t.failed(one)}
	if (bpfmap.Shape{Type: t.mapType}).IsArray() { // Arrays have no inserts or deletes.
		return []step{overwrite, exists}
	}
	steps := []step{
		{"insert", "", func() error { return t.m.Update(one, t.value(first), ebpf.UpdateNoExist) },
			[]wantRecord{t.updated(one, first)}},
		overwrite,
		exists,
		{"delete", "", func() error { return t.m.Delete(one) },
			[]wantRecord{t.deleted(one)}},
		{"delete of a key that does not exist", "", func() error {
			return wantError(t.m.Delete(one), ebpf.ErrKeyNotExist)
		}, nil},
	}
	if t.mapType == bpfmap.TypeLPMTrie { // Before Linux 6.13, a trie treats BPF_NOEXIST as BPF_ANY.
		return slices.Delete(steps, 2, 3)
	}
	prefix := ""
	if t.mapType == bpfmap.TypeRHash {
		prefix = "rhash_"
	}
	return append(steps,
		step{"batch update", "", func() error {
			_, err := t.m.BatchUpdate([]selfTestKey{two, three}, t.values(first, second), nil)
			return err
		}, []wantRecord{t.updated(two, first), t.updated(three, second)}},
		step{"lookup and delete", prefix + "lookup_and_delete", func() error {
			return t.m.LookupAndDelete(two, t.valueBuffer())
		}, []wantRecord{t.deleted(two)}},
		step{"batch lookup and delete", prefix + "lookup_and_delete_batch", func() error {
			var cursor ebpf.MapBatchCursor
			keys, values := make([]selfTestKey, 16), t.values(make([]selfTestValue, 16)...)
			_, err := t.m.BatchLookupAndDelete(&cursor, keys, values, nil)
			return wantError(err, ebpf.ErrKeyNotExist)
		}, []wantRecord{{kind: recordDrained}}},
	)
}

func (t *selfTest) fexit() bool { return t.capture.mode == bpfmap.ModeFexit }

func (t *selfTest) updated(key selfTestKey, value selfTestValue) wantRecord {
	if t.fexit() {
		return wantRecord{kind: recordUpdated, key: key, value: value}
	}
	return wantRecord{kind: recordTouched, key: key}
}

func (t *selfTest) deleted(key selfTestKey) wantRecord {
	return wantRecord{kind: recordDeleted, key: key}
}

// failed returns the records to expect from a failed update. fexit records nothing, but fentry runs before
// the failure and records the key.
func (t *selfTest) failed(key selfTestKey) []wantRecord {
	if t.fexit() {
		return nil
	}
	return []wantRecord{{kind: recordTouched, key: key}}
}

// wantError returns nil if err is the expected failure.
func wantError(err, want error) error {
	switch {
	case errors.Is(err, want):
		return nil
	case err == nil:
		return fmt.Errorf("the kernel let it pass, not: %w", want)
	default:
		return err
	}
}

// evicts inserts more elements than the LRU map can hold, until there is a
// record of an eviction. It checks that the map no longer has that key. It
// ignores other records, because many at once may not fit into the ring.
func (t *selfTest) evicts() error {
	for n := range uint32(4 * selfTestEntries) {
		// The kernel may refuse an insert (ENOMEM). Then it evicts nothing.
		_ = t.m.Put(t.testKey(n), t.value(selfTestValue{}))
		for t.capture.ring.available() > 0 {
			got, err := t.next()
			if err != nil {
				return fmt.Errorf("step %q: %w", "eviction", err)
			}
			if got.kind != recordEvicted {
				continue
			}
			if err := wantError(t.m.Lookup(slices.Clone(got.key), t.valueBuffer()), ebpf.ErrKeyNotExist); err != nil {
				return fmt.Errorf("step %q: key %x: %w", "eviction", got.key, err)
			}
			return nil
		}
	}
	return fmt.Errorf("step %q: no record in the ring", "eviction")
}

// put writes to the private map.
func (t *selfTest) put() error { return t.m.Put(t.bytes(t.testKey(4)), t.value(selfTestValue{4})) }

// apply writes to the private map as Map.Apply does.
func (t *selfTest) apply() error {
	err := errors.New("the Host is closed")
	t.capture.writer.Write(func() { err = t.put() })
	return err
}

// learnsOwn registers this process with the programs, and checks that they count a write through Writer as
// the agent's own. It leaves no record in the ring.
func (t *selfTest) learnsOwn() error {
	if err := t.capture.learnOwnProcess(t.id, t.put); err != nil {
		return fmt.Errorf("step %q: %w", "first write of this process", err)
	}
	if err := t.capture.watch(t.id, t.slot); err != nil {
		return err
	}
	before, err := t.capture.readCounts(t.slot)
	if err != nil {
		return err
	}
	if err := t.apply(); err != nil {
		return fmt.Errorf("step %q: %w", "own write", err)
	}
	after, err := t.capture.readCounts(t.slot)
	if err != nil {
		return err
	}
	if after.Own != before.Own+1 {
		return fmt.Errorf("step %q: counted %d times as ours, not once", "own write", after.Own-before.Own)
	}
	return nil
}

// recognisesOwn checks that the programs ignore writes through Writer, but record other writes of this
// process.
func (t *selfTest) recognisesOwn() error {
	if err := t.learnsOwn(); err != nil {
		return err
	}
	if err := t.expectEmpty(); err != nil {
		return fmt.Errorf("step %q: not recognised as ours: %w", "own write", err)
	}
	if err := t.put(); err != nil {
		return fmt.Errorf("step %q: %w", "other write of this process", err)
	}
	if _, err := t.next(); err != nil {
		return fmt.Errorf("step %q: %w", "other write of this process", err)
	}
	return t.expectEmpty()
}
