package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
)

// churnShape says how hard TestChurn is. See parseChurn.
type churnShape struct {
	cut     time.Duration // how long each host is cut off
	down    time.Duration // how long each host has no agent
	rate    int           // writes a second on each host
	keys    int           // keys that only one host writes
	shared  int           // keys that all hosts write
	deletes int           // percent of the writes
	rounds  int           // how often each host is disturbed
	busy    bool          // keep every processor busy
	grace   bool          // the hosts' grace periods are not expedited
	trace   bool          // keep what the agents log of each change
}

// parseChurn reads the words of MAPGOSSIP_CHURN, in any order:
//
//	cut=6s       cut off each host for that long; 0s: do not
//	down=2s      leave each host without an agent for that long
//	rate=200     writes a second on each host
//	keys=2000    keys that one host alone writes
//	shared=500   keys that all hosts write
//	deletes=12   percent of the writes that are deletes
//	rounds=1     how often each host is cut off and has its agent killed
//	busy         keep every processor busy, on this machine and on the hosts
//	grace        RCU grace periods take as long as on real hosts; on emulated ones that
//	             can be a minute
//	trace        on failure, print each change of a wrong key as each agent saw it
//	60s,5000     short for cut=60s down=10s rate=5000
//
// The values above are the defaults.
func parseChurn(text string) (churnShape, error) {
	s := churnShape{cut: 6 * time.Second, down: 2 * time.Second, rate: 200, keys: 2000, shared: 500, deletes: 12, rounds: 1}
	for word := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(word, "=")
		var err error
		switch name {
		case "cut":
			s.cut, err = time.ParseDuration(value)
		case "down":
			s.down, err = time.ParseDuration(value)
		case "rate":
			s.rate, err = positive(value)
		case "keys":
			s.keys, err = positive(value)
		case "shared":
			s.shared, err = positive(value)
		case "deletes":
			s.deletes, err = strconv.Atoi(value)
			if err == nil && (s.deletes < 0 || s.deletes > 100) {
				err = fmt.Errorf("%d is not a percentage", s.deletes)
			}
		case "rounds":
			s.rounds, err = positive(value)
		case "busy":
			s.busy = true
		case "grace":
			s.grace = true
		case "trace":
			s.trace = true
		default:
			cut, rate, _ := strings.Cut(word, ",")
			if s.cut, err = time.ParseDuration(cut); err == nil {
				s.rate, err = positive(rate)
			}
			s.down = s.cut / 6
		}
		if err != nil {
			return churnShape{}, fmt.Errorf("%q: %w; want words such as cut=6s rate=200 shared=20 deletes=50 busy, or 60s,5000", word, err)
		}
	}
	return s, nil
}

func positive(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err == nil && n < 1 {
		err = fmt.Errorf("%d is too small", n)
	}
	return n, err
}

func TestParseChurn(t *testing.T) {
	usual := churnShape{cut: 6 * time.Second, down: 2 * time.Second, rate: 200, keys: 2000, shared: 500, deletes: 12, rounds: 1}
	long := usual
	long.cut, long.down, long.rate = time.Minute, 10*time.Second, 5000
	hard := usual
	hard.shared, hard.deletes, hard.busy = 20, 50, true
	slow := usual
	slow.grace = true
	longAndHard := hard
	longAndHard.cut, longAndHard.down, longAndHard.rate = long.cut, long.down, long.rate
	for text, want := range map[string]churnShape{
		"":                                   usual,
		"60s,5000":                           long,
		"shared=20 deletes=50 busy":          hard,
		"grace":                              slow,
		"busy 60s,5000 shared=20 deletes=50": longAndHard,
	} {
		if got, err := parseChurn(text); err != nil || got != want {
			t.Errorf("%q: got %+v, %v; want %+v", text, got, err, want)
		}
	}
	for _, text := range []string{"60s", "60s,", ",5000", "5000", "shared=0", "shared", "deletes=101", "cut=6", "lazy"} {
		if got, err := parseChurn(text); err == nil {
			t.Errorf("%q: got %+v, want an error", text, got)
		}
	}
}
