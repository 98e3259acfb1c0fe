package access

import "testing"

func TestCheckHostName(t *testing.T) {
	for text, valid := range map[string]bool{"Maps.example.org.": true, "lb_1": true, "": false, ".": false, "*.example.org": false, "a.example:443": false, "http://a": false, "a b": false} {
		if err := CheckHostName(text); (err == nil) != valid {
			t.Errorf("%q: %v", text, err)
		}
	}
}
