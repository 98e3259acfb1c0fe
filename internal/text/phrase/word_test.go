package phrase

import "testing"

func TestWord(t *testing.T) {
	for text, want := range map[string]string{
		"/var/lib/mapgossip/unconverted-a%2Fb~2.json": "/var/lib/mapgossip/unconverted-a%2Fb~2.json",
		"/home/a b/$(it's)":                           `/home/a\ b/\$\(it\'s\)`,
	} {
		if got := Word(text); got != want {
			t.Errorf("Word(%q) is %s, want %s", text, got, want)
		}
	}
}
