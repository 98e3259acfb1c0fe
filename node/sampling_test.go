package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestNeedsFields checks that an agent notices undeclared host-local times in a map, and reports nothing for a map that has its
// fields or needs none.
func TestNeedsFields(t *testing.T) {
	for _, c := range []struct {
		name, fields, want string
		value              func(flow uint32, uptime time.Duration) nodetest.Conntrack
	}{
		{"a time", "", "value[0:8]: time", func(_ uint32, uptime time.Duration) nodetest.Conntrack {
			return nodetest.Conntrack{LastSeen: uint64(uptime)}
		}},
		{"a time that has a field", nodetest.ConntrackFields, "", func(_ uint32, uptime time.Duration) nodetest.Conntrack {
			return nodetest.Conntrack{LastSeen: uint64(uptime)}
		}},
		{"an identifier as large as the clock", "", "", func(flow uint32, _ time.Duration) nodetest.Conntrack {
			return nodetest.Conntrack{LastSeen: 310_150_000_000_001 + 7*uint64(flow)}
		}},
		{"an identity", "", "", func(flow uint32, _ time.Duration) nodetest.Conntrack {
			return nodetest.Conntrack{LastSeen: uint64(flow) * 0x9e3779b97f4a7c15}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{})
				config, kernel, m := r.Prepare(0, mapwatch.Shape{ValueBytes: 24})
				h := nodetest.NewFieldHost(&config, 100*time.Hour, map[string]int{"eth0": 2})
				config.Maps[0].Fields = c.fields
				h.Member = r.Start(config, kernel, m)
				for flow := range uint32(20) {
					if err := m.Write(nodetest.ConntrackKey(flow, 2), c.value(flow, h.Uptime()).Bytes(), 0); err != nil {
						t.Fatal(err)
					}
					nodetest.Pass(node.DefaultScanInterval/4 + 1234567) // Connections begin during several scans, and no clock shows whole seconds.
				}
				nodetest.Pass(advisor.SampledScans * node.DefaultScanInterval)
				if s := h.MapStatus(t); s.NeedsFields != c.want {
					t.Errorf("it seems to need %q, want %q", s.NeedsFields, c.want)
				}
				if c.want != "" {
					wantFinding(t, h.Member, status.CodeMissingField, c.want)
				}
				h.Reconfigure(t, func(config *node.Config) { config.Maps[0].Fields = nodetest.ConntrackFields })
				if s := h.MapStatus(t); s.NeedsFields != "" {
					t.Errorf("it has fields now, and still seems to need %q", s.NeedsFields)
				}
			})
		})
	}
}
