//go:build e2e

package nat

import (
	"sync"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

// Only a fault lets a wait take so long.
const patience = 2 * time.Minute

// expire is that of the configurations below.
const expire = 10 * time.Second

// connectionsMap is the configuration of the table that packets change, but for what it keeps.
const connectionsMap = `
  - target: PINS/connections
    group: nat
    fields:
      value.last_seen: time
      value.packets: local
      value.ifindex: interface
    deletes: newest
    refresh: 2s
    expire: 10s`

// reverseMap is that of the table that they do not change, but for where ports come from.
const reverseMap = `
  - target: PINS/reverse
    group: nat
    expire: 10s`

const fromQueue = `
    free: PINS/free_ports=key[0:2]`

const onTakeover = `
    apply: takeover`

const threeTables = reverseMap + fromQueue + `
  - target: PINS/bindings
    group: nat
    fields:
      value.references: local references` + connectionsMap + `
    keeps: [reverse=value.port, bindings=key.client]
    timer: 8s`

// variant is a NAT with some habits, and the configuration that the documentation has for these.
type variant struct {
	name   string
	story  func(*network, habits)
	habits habits
	maps   string
}

func variants() []variant {
	return []variant{
		{"age", failover, habits{}, reverseMap + fromQueue + connectionsMap + `
    keeps: reverse=value.port`},

		{"timer", failover, habits{timers: true}, reverseMap + fromQueue + connectionsMap + `
    keeps: reverse=value.port
    timer: 8s`},

		{"only the timer", failover, habits{timers: true, onlyTimer: true}, reverseMap + fromQueue + `
  - target: PINS/connections
    group: nat
    fields:
      value.last_seen: time
      value.ifindex: interface
    deletes: newest
    keeps: reverse=value.port
    timer: 8s
    expire: 10s`},

		{"bindings", failover, habits{timers: true, sharePorts: true}, threeTables},
		{"references", detour, habits{timers: true, sharePorts: true}, threeTables},

		{"takeover", takeover, habits{timers: true, standby: true}, reverseMap + fromQueue + onTakeover + connectionsMap + onTakeover + `
    keeps: reverse=value.port
    timer: 8s`},

		{"cursor", failover, habits{source: natSourceCURSOR}, `
  - target: PINS/subscribers
    fields:
      value.next_port: local initial` + reverseMap + `
    free: PINS/subscribers=ntohs(key[0:2]) from value.first_port to value.last_port at value.next_port of value.address` + connectionsMap + `
    keeps: reverse=value.port`},

		{"ban", ban, habits{}, `
  - target: PINS/bans
    fields:
      value.until: time
    expire: 10s`},

		{"start of the window", rate, habits{window: natWindowSTART_IN_VALUE, seconds: 2}, `
  - target: PINS/rates
    fields:
      value.packets: count since start`},

		{"second in the key", rate, habits{window: natWindowSECOND_IN_KEY, seconds: stretchSeconds}, `
  - target: PINS/slots
    fields:
      value.packets: count`},
	}
}

func TestMain(m *testing.M) { agenttest.Main(m) }

// TestNAT runs each variant on two gateways of its own.
func TestNAT(t *testing.T) {
	need.Root(t)
	need.Kernel(t, 6, 6) // tcx

	// Variants wait nearly all the time. t.Parallel would run only one for each CPU.
	var all sync.WaitGroup
	defer all.Wait()
	for _, v := range variants() {
		all.Go(func() {
			t.Run(v.name, func(t *testing.T) {
				n := newNetwork(t, v.habits, v.maps)
				n.checkCapture()
				v.story(n, v.habits)
				n.checkCapture()
				n.checkRecords()
			})
		})
		// In a guest, the variants would share the instructions of one CPU, and each change would run
		// the hooks of all agents.
		if agenttest.Hooks() {
			all.Wait()
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
