package private

import (
	"errors"
	"fmt"
	"testing"
)

func TestOnlyRevealShowsWhatIsHidden(t *testing.T) {
	cause := errors.New("port is 443")
	inner := Hide(cause, "port is too high")
	outer := Hide(fmt.Errorf("at key 7, %w", inner), "at one key, "+inner.Error())
	err := fmt.Errorf("map m: %w: load it again", outer)
	if got := fmt.Sprintf("%+v", err); got != "map m: at one key, port is too high: load it again" {
		t.Errorf("the public text is %q", got)
	}
	if got := Reveal(err); got != "map m: at key 7, port is 443: load it again" {
		t.Errorf("the revealed text is %q", got)
	}
	if !errors.Is(err, cause) {
		t.Error("the cause is lost")
	}
	if Reveal(cause) != cause.Error() || Reveal(nil) != "" {
		t.Error("Reveal changes an error that hides nothing")
	}
}
