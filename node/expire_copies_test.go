package node_test

import (
	"bytes"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// newInnerMaps starts two hosts with two inner maps each. Host.Map is the last one, into which the
// first host has inserted an element.
func newInnerMaps(t *testing.T, kind string, adjust func(*nodetest.Host)) *untimedCluster {
	c := &untimedCluster{T: t, rig: nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})}
	for i := range 2 {
		h := c.rig.PrepareHost(i)
		shape := mapwatch.Shape{Target: "/inner/first", Type: mapwatch.TypeHash, KeyBytes: 4, ValueBytes: 16, MaxEntries: 64}
		first := h.Kernel.AddMap(shape)
		shape.Target = "/inner/last"
		h.Map = h.Kernel.AddMap(shape)
		h.Kernel.SetInner("/outer", first, h.Map)
		nodetest.NewFieldHost(&h.Config, time.Hour, nil)
		m := &h.Config.Maps[0]
		m.Target, m.Fields, m.Expire, m.Refresh = "/outer/*", "value[0:8]: "+kind, untimedExpire, untimedRefresh
		adjust(h)
		if m.Target == "/outer/*" {
			m.Inner = "same"
		}
		h.Up()
		c.hosts = append(c.hosts, h)
	}
	nodetest.Pass(5 * time.Second)
	if err := c.hosts[0].Map.Write(countedKey(7), counted(5, 0, 1), 0); err != nil {
		t.Fatal(err)
	}
	nodetest.Pass(5 * time.Second)
	return c
}

// TestCopiesWithOtherLocalBytesExpire checks that a use in any inner map protects an entry, and that
// the entry then expires although the local fields of its copies differ.
func TestCopiesWithOtherLocalBytesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInnerMaps(t, "local", func(*nodetest.Host) {})
		for range 3 * untimedExpire / time.Second {
			c.use(c.hosts[1])
			c.want(true, time.Second, c.hosts...)
		}
		nodetest.Pass(untimedExpire + 3*untimedRefresh)
		c.want(false, 2*untimedExpire, c.hosts...)
	})
}

// TestCopiesWithOtherTimesExpire checks that an entry expires no later than in a single map, although
// one copy has the time of a packet that was too old for a refresh.
func TestCopiesWithOtherTimesExpire(t *testing.T) {
	lifetimeIn := func(target string) (lifetime time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			c := newInnerMaps(t, "time s", func(h *nodetest.Host) {
				h.Config.Maps[0].Target = target
				h.Config.Maps[0].Deletes = node.DeletesNewest // Without owners, no packet is too old.
			})
			c.use(c.hosts[0])
			for ; c.hosts[0].Map.Len() > 0; lifetime += time.Second {
				if lifetime > 3*untimedExpire {
					t.Fatalf("%s: the entry does not expire", target)
				}
				nodetest.Pass(time.Second)
			}
			c.want(false, 2*untimedExpire, c.hosts...)
		})
		return lifetime
	}
	single := lifetimeIn("/inner/last")
	copies := lifetimeIn("/outer/*")
	if copies > single {
		t.Errorf("the entry expired after %v, and in a single map after %v", copies, single)
	}
}

// racingKernel runs a program once, just before one of the agent's writes.
type racingKernel struct {
	mapwatch.Kernel
	program *atomic.Pointer[func()]
}

type racingMap struct {
	mapwatch.Map
	program *atomic.Pointer[func()]
}

func (k racingKernel) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	if err != nil {
		return nil, err
	}
	return racingMap{m, k.program}, nil
}

func (k racingKernel) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	var opened []mapwatch.Map
	for _, m := range maps {
		opened = append(opened, m.(racingMap).Map)
	}
	return k.Kernel.Watch(opened, options)
}

func (m racingMap) Apply(ops []mapwatch.Op) {
	if program := m.program.Swap(nil); program != nil {
		(*program)()
	}
	m.Map.Apply(ops)
}

// TestRefreshSparesChangedCopy checks that the write that gives all copies a refreshed time does not
// undo a change that a program has made since the scan.
func TestRefreshSparesChangedCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var program atomic.Pointer[func()]
		c := newInnerMaps(t, "time s", func(h *nodetest.Host) {
			h.Config.Capture = mapwatch.ModeScan
			h.Config.Kernel = racingKernel{h.Config.Kernel, &program}
		})
		write := func(state uint32) {
			const justNow = 3610 // seconds of uptime
			if err := c.hosts[0].Map.Poke(countedKey(7), counted(justNow, 0, state)); err != nil {
				t.Error(err)
			}
		}
		change := func() { write(2) }
		program.Store(&change)
		write(1)
		nodetest.Pass(3 * untimedRefresh)
		for _, h := range c.hosts {
			if got, _ := h.Map.Get(countedKey(7)); !bytes.HasSuffix(got, counted(0, 0, 2)[8:]) {
				t.Errorf("%s has %x, want state 2", h.Config.Node, got)
			}
		}
	})
}
