package node_test

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// moody is a kernel that a test can make slow or failing. With zero fields it behaves normally.
type moody struct {
	mapwatch.Kernel
	refuse    atomic.Bool  // makes every Watch fail
	refusal   error        // the error of a refusal; nil means errMoody
	refusing  atomic.Int64 // ns that a refusal takes
	noReplace atomic.Bool  // a Watch cannot switch to a replaced map
	making    atomic.Int64 // ns before a Watch captures
	beginning atomic.Int64 // ns that a Watch takes once it captures
	ending    atomic.Int64 // ns for which a Watch still captures after Close
	reading   atomic.Int64 // ns before each chunk of a Scan
	writing   atomic.Int64 // ns before each Apply
	written   atomic.Int64 // ns after each Apply
}

type moodyWatch struct {
	mapwatch.Watch
	k      *moody
	closed atomic.Bool
}

type moodyMap struct {
	mapwatch.Map
	k *moody
}

var errMoody = errors.New("no capture today")

func bare(m mapwatch.Map) mapwatch.Map { return m.(*moodyMap).Map }

func (k *moody) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	if err != nil {
		return nil, err
	}
	return &moodyMap{m, k}, nil
}

func (k *moody) Reopen(old mapwatch.Map) (mapwatch.Map, error) {
	m, err := k.Kernel.Reopen(bare(old))
	if err != nil {
		return nil, err
	}
	return &moodyMap{m, k}, nil
}

func (k *moody) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	if k.refuse.Load() {
		time.Sleep(time.Duration(k.refusing.Load()))
		return nil, cmp.Or(k.refusal, errMoody)
	}
	var inner []mapwatch.Map
	for _, m := range maps {
		inner = append(inner, bare(m))
	}
	time.Sleep(time.Duration(k.making.Load())) // synctest's clock
	w, err := k.Kernel.Watch(inner, options)
	if err != nil {
		return nil, err
	}
	time.Sleep(time.Duration(k.beginning.Load()))
	return &moodyWatch{Watch: w, k: k}, nil
}

func (w *moodyWatch) Replace(i int, m mapwatch.Map) error {
	if w.k.noReplace.Load() {
		return mapwatch.ErrUnsupported
	}
	return w.Watch.Replace(i, bare(m))
}

func (w *moodyWatch) Close() error {
	if !w.closed.Swap(true) { // a host's Watch detaches its hooks once
		time.Sleep(time.Duration(w.k.ending.Load()))
	}
	return w.Watch.Close()
}

func (m *moodyMap) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	return m.Map.Scan(ctx, func(keys, values []byte, n int) error {
		time.Sleep(time.Duration(m.k.reading.Load()))
		return fn(keys, values, n)
	})
}

func (m *moodyMap) Apply(ops []mapwatch.Op) {
	time.Sleep(time.Duration(m.k.writing.Load()))
	m.Map.Apply(ops)
	time.Sleep(time.Duration(m.k.written.Load()))
}

const latePin = "/sys/fs/bpf/late"

// addMoody starts another node, and returns it with a wrapper of its fake kernel. Through the wrapper, a test can delay kernel
// calls or make Watch fail. If late is true, the node is also configured with a second map that does not exist yet.
func addMoody(r *nodetest.Rig, late bool) (*nodetest.Member, *moody) {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{})
	k := &moody{Kernel: kernel}
	c.Kernel = k
	if late {
		c.Maps = append(c.Maps, node.MapConfig{Name: "late", Target: latePin})
	}
	return r.Start(c, kernel, m), k
}
