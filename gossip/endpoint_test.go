package gossip

import "testing"

// memberlist can report members before its instance is stored, and a callback may then start a ping.
func TestPingBeforeTheFirstRun(t *testing.T) {
	c := newCluster(DefaultConfig(), nil)
	if c.net.ping(invented(1).Name(), "127.0.0.1:7946") == nil {
		t.Error("a member was asked without a run")
	}
}
