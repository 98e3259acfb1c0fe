package node

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/text/private"
)

// Release 0.8.0 has saved a refusal as one sentence, with the key and the value.
func TestReleasedRefusalStaysPrivate(t *testing.T) {
	const refusal = "at key 203.0.113.7, value.token is 305419896, which does not fit its new type"
	var saved savedConversion
	if err := json.Unmarshal([]byte(`{"incomplete": true, "refusal": "`+refusal+`"}`), &saved); err != nil {
		t.Fatal(err)
	}
	cause := saved.cause()
	if strings.ContainsAny(cause.Error(), "0123456789") || private.Reveal(cause) != refusal {
		t.Errorf("the status gets %q, and the log %q", cause, private.Reveal(cause))
	}
}
