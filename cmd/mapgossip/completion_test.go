package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

func TestComplete(t *testing.T) {
	at := agentAt(t, answers{
		"GET /v1/maps":    text(t, api.Maps{Maps: []node.MapStatus{{Name: "flows"}, {Name: "acl"}}}),
		"GET /v1/members": text(t, api.Members{Members: []node.Member{{Node: "lb-1", Self: true}, {Node: "lb-2"}, {Node: "lb-3"}}}),
		"GET /v1/keys":    text(t, api.Keys{Members: []node.MemberKeys{{Keys: []string{"bb", "aa"}}, {Keys: []string{"aa"}}}}),
	})
	for _, test := range []struct{ words, want string }{
		{"sta|", "status standby"},
		{"s|", "status scan sync standby suggest"},
		{"-|", "--help --version"},
		{"help ke|", "keys keygen"},
		{"help op|", "options"},
		{"frobnicate |", ""},
		{"get |", "flows acl"},
		{"get f|", "flows"},
		{"get flows |", ""},
		{"get flows --m|", "--members"},
		{"dump -o |", "table json"},
		{"dump --output j|", "json"},
		{"dump --output=j|", "--output=json"},
		{"dump --tombstones a|", "acl"},
		{"diff flows |", "lb-2 lb-3"},
		{"put |", "flows acl"},
		{"delete a|", "acl"},
		{"load --replace a|", "acl"},
		{"load acl |", ":files"},
		{"load acl - --dr|", "--dry-run"},
		{"remove |", "lb-2 lb-3"},
		{"takeover flows a|", "acl"},
		{"watch |", "flows acl :files"},
		{"suggest |", ":files"},
		{"profiles k|", "katran katran-v2"},
		{"keys |", "list install use remove"},
		{"keys use |", "aa bb"},
		{"keys install |", ":files"},
		{"completion |", "bash zsh fish"},
		{"agent --config |", ":files"},
		{"agent --capture s|", "scan"},
		{"agent --node |", ""},
		{"scan --http nowhere |", ""},
		{"scan --http 127.0.0.1:1 |", ""},
		{"agent |", ""},
		{"keygen |", ""},
	} {
		words := strings.Split(strings.TrimSuffix(test.words, "|"), " ")
		var r result
		synctest.Test(t, func(t *testing.T) { // virtual time stands still during I/O, so completeTimeout cannot pass
			r = invoke(t, []string{"MAPGOSSIP_HTTP=" + at}, append([]string{completeWord}, words...)...)
		})
		wantResult(t, r, result{0, strings.Join(append(strings.Fields(test.want), ""), "\n"), ""})
		if t.Failed() {
			t.Fatalf("after %q", test.words)
		}
	}
	wantResult(t, invoke(t, nil, "completion", "bash"), result{0, script(t, "bash"), ""})
}

func script(t *testing.T, shell string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("completion", shell))
	must(t, err)
	return string(b)
}

// bash splits words at = and at colons, and replaces only the last part.
func TestBashCompletesWholeWords(t *testing.T) {
	const echo = `mapgossip() { shift; local IFS=,; [[ $* == "$WORDS" ]] && echo "${!#}x"; }
COMP_POINT=${#COMP_LINE}; _mapgossip mapgossip "$PART"; printf %s "${COMPREPLY[*]}"`
	for _, c := range []struct{ line, part, words, want string }{
		{"mapgossip get --http 127.0.0.1:7947 b", "b", "get,--http,127.0.0.1:7947,b", "bx"},
		{"mapgossip get --http=[::1]:7947  ", "", "get,--http=[::1]:7947,", "x"},
		{"mapgossip dump --output=j", "j", "dump,--output=j", "jx"},
		{"mapgossip dump --output=", "", "dump,--output=", "x"},
	} {
		bash := exec.Command("bash", "-c", script(t, "bash")+echo)
		bash.Env = []string{"COMP_LINE=" + c.line, "PART=" + c.part, "WORDS=" + c.words}
		if got, err := bash.CombinedOutput(); string(got) != c.want {
			t.Errorf("%q: got %q, %v; want %q", c.line, got, err, c.want)
		}
	}
}
