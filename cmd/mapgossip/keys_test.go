package main

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

func TestKeysNameDownMembers(t *testing.T) {
	key, _ := testKey("a")
	keys := text(t, api.Keys{Members: []node.MemberKeys{{Node: "a", Self: true}, {Node: "restarted"}}})
	at := agentAt(t, answers{
		"GET /v1/keys": keys, "POST /v1/keys/install " + key: keys, "POST /v1/keys/01/use": keys, "POST /v1/keys/01/remove": keys,
		"GET /v1/members": text(t, api.Members{Members: []node.Member{
			{Node: "a", State: "alive", Self: true}, {Node: "crashed", State: "dead", Absent: true},
			{Node: "restarted", State: "dead"}, {Node: "restarted", State: "alive"}, {Node: "stopped", State: "left"},
		}}),
	})
	for _, step := range [][]string{{"list"}, {"install", writeFile(t, key, 0o600)}, {"use", "01"}, {"remove", "01"}} {
		r := invoke(t, nil, append([]string{"keys", "--http", at, "-o", "json"}, step...)...)
		if r.code != exitOK || r.stdout != keys || !strings.Contains(r.stderr, "down: crashed, stopped. ") {
			t.Errorf("keys %s: %+v", step[0], r)
		}
	}
}

// A terminal gets the plain heading. The golden files hold that of a pipe.
func TestKeysHeadingOnTerminal(t *testing.T) {
	tty, shown := terminal(t)
	writeKeys(tty, nil, false, false)
	if text := shown(); !strings.Contains(text, "OTHER KEYS") {
		t.Error(text)
	}
}
