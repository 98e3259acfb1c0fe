package gossip

import (
	"errors"
	"testing"

	"github.com/mapgossip/mapgossip/gossip/internal/transport"
)

// The message for a failed join names the specific cause and its remedy.
func TestJoinFault(t *testing.T) {
	const addr = "10.0.0.1:7946"
	memberlist := func(cause string) error {
		return errors.New("1 error occurred:\n\t* failed to join " + addr + ": " + cause + "\n\n")
	}
	for _, c := range []struct {
		streams transport.Streams
		err     error
		want    string
	}{
		{transport.Silent, memberlist("dial tcp: i/o timeout"), addr + " does not answer: is its host up, and does TCP pass?"},
		{transport.Refused, memberlist("dial tcp: connection refused"), "no program listens on " + addr + ": start the agent there; members meet at the port of --bind, which is 7946 by default"},
		{transport.Unrouted, memberlist("dial tcp: network is unreachable"), "this host has no route to " + addr + ": look at its routes and its firewall"},
		{transport.Pass, memberlist("remote state is encrypted and encryption is not configured"), addr + " does not let this member join: it encrypts, and this member has no --keyring; give this one a copy"},
		{transport.Pass, memberlist("encryption is configured but remote state is not encrypted"), addr + " does not let this member join: it has no --keyring, and this member has one; give it a copy"},
		{transport.Pass, memberlist("no installed keys could decrypt the message"), addr + " does not let this member join: it has another --keyring; give both the same"},
		{transport.Pass, memberlist("the other side ended the stream"), addr + " does not let this member join; is it up, with the same cluster name and key? (the other side ended the stream)"},
	} {
		if got := joinFault(addr, c.streams, c.err); got != c.want {
			t.Errorf("%v\ngot  %s\nwant %s", c.err, got, c.want)
		}
	}
}
