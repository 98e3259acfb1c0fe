package access

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

const stranger = 47110

func TestPolicy(t *testing.T) {
	const remedy = "start the agent with --operator 47110"
	user := Caller{UID: stranger, Known: true}
	nobody := Caller{UID: 65534, Known: true}
	for name, c := range map[string]struct {
		operators []string
		caller    Caller
		refusal   string
	}{
		"root":                     {[]string{"1"}, Caller{Known: true}, ""},
		"the agent's user":         {nil, Caller{UID: uint32(os.Geteuid()), Known: true}, ""},
		"unix socket":              {nil, Caller{Unix: true}, ""},
		"operator":                 {[]string{"root", "47110"}, user, ""},
		"operator by name":         {[]string{"nobody"}, nobody, ""},
		"operator by group":        {[]string{"group:65534"}, nobody, ""},
		"user":                     {nil, user, remedy},
		"unknown":                  {nil, Caller{}, "a user that its --operator names"},
		"user, with operators":     {[]string{"root"}, user, remedy},
		"unknown, with operators":  {[]string{"root"}, Caller{}, "cannot tell"},
		"group with the user's ID": {[]string{"group:47110"}, user, remedy},
		"malformed operator":       {[]string{"group:"}, user, remedy},
	} {
		err := NewPolicy(c.operators).Check(c.caller)
		if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s: %v, want %q", name, err, c.refusal)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{"", "root", "group:adm", "group:", "@adm", "-1"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if o, err := ParseOperator(text); (err != nil) != (o == Operator{}) {
			t.Errorf("%+v, %v", o, err)
		}
	})
}
