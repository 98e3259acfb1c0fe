package keytext

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option/syntax"
)

// TimeForms lists what ParseTime accepts, for messages. In a query, a bare + arrives as a space.
const TimeForms = `now, +1h, "in 1h", "1h ago" or 2030-01-31T12:00:00Z (in a URL, + is %2B)`

// ParseTime reads a moment in words: now, +1h, -1h, "in 1h", "1h ago", or a date of RFC 3339. These
// include all forms in which times are printed. No number is a time.
func ParseTime(word string, now time.Time) (moment time.Time, is bool) {
	if word == "now" || word == "just now" {
		return now, true
	}
	for _, form := range []struct {
		before, after string
		sign          time.Duration
	}{{"+", "", 1}, {"in ", "", 1}, {"-", "", -1}, {"", " ago", -1}} {
		text, hasBefore := strings.CutPrefix(word, form.before)
		text, hasAfter := strings.CutSuffix(text, form.after)
		if hasBefore && hasAfter {
			text = strings.TrimSpace(text)
			d, err := syntax.ParseDuration(text)
			isPlain := text != "0" && !strings.ContainsAny(text, "+-") // It has a unit, and no second sign.
			return now.Add(form.sign * d), err == nil && isPlain
		}
	}
	// RFC 3339 allows a space for the T, as 'date --rfc-3339' prints it. Package time does not.
	moment, err := time.Parse(time.RFC3339, strings.Replace(strings.ToUpper(word), " ", "T", 1))
	return moment, err == nil
}

// ParsePast reads the value of a parameter that is an age, such as 10m, or a moment as for ParseTime.
func ParsePast(name, word string, now time.Time) (time.Time, error) {
	for _, text := range []string{"-" + word, word} {
		if moment, is := ParseTime(text, now); is {
			return moment, nil
		}
	}
	const forms = "an age such as 10m, or a time with its zone, such as 2030-01-31T12:00:00Z"
	if word == "" {
		return time.Time{}, fmt.Errorf("%s is missing: give %s", name, forms)
	}
	return time.Time{}, fmt.Errorf("%s %q: want %s", name, word, forms)
}

func isTime(word string) bool {
	_, is := ParseTime(word, time.Time{})
	return is
}

// Timed is a value of which some integers are given as times in words. Only the agent can turn the
// words into numbers, because it knows the fields' units and clocks.
type Timed struct {
	Bytes []byte
	Times []layout.Replacement // Each Text is a word for ParseTime.
}

// String returns a text that TimedValue reads without the value's type, such as
// "0x0100000000000000 value[4:8]=+1h".
func (t Timed) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "%#x", t.Bytes)
	for _, r := range t.Times {
		fmt.Fprintf(&text, " value[%d:%d]=%s", r.At, r.At+r.Bytes, r.Text)
	}
	return text.String()
}

// placedTime matches the start of a time that is named by its bytes.
var placedTime = regexp.MustCompile(`(?:^|[ ,])value\[(\d{1,9}):(\d{1,9})\]=`)

// TimedValue is Value that also takes times in words: for an integer of the type, for a whole value
// without a type, or as value[FROM:TO]=TIME after the rest of the value. A text that Value accepts has
// no Times.
func TimedValue(text string, size int, by layout.Layout) (Timed, error) {
	value, asPlain := Value(text, size, by)
	if asPlain == nil {
		return Timed{Bytes: value}, nil
	}
	if places := placedTime.FindAllStringSubmatchIndex(text, -1); places != nil {
		return placedTimes(text, places, size, by)
	}
	number := orNumber(&by, size)
	value, _, times, err := layout.ParseExcept(*number, text, isTime)
	if len(times) == 0 || number.Bytes != size {
		return Timed{}, asPlain
	}
	return Timed{value, times}, err
}

// Given marks the bits of the members that a value names, as a text of TimedValue or in typed JSON.
// It returns nil for a text that gives all bytes without names, such as hex, and for an unknown type.
func Given(text string, by *layout.Layout) []byte {
	const namesMembers = "={["
	if !by.Known() || !strings.ContainsAny(text, namesMembers) {
		return nil
	}
	members := withoutPlacedTimes(text)
	if members != "" && !strings.ContainsAny(members, namesMembers) {
		return nil
	}
	given := layout.Given(*by, members, isTime)
	if placedTime.MatchString(text) {
		timed, _ := TimedValue(text, by.Bytes, *by) // After an error, the times count as omitted.
		for _, r := range timed.Times {
			copy(given[r.At:], bytes.Repeat([]byte{0xff}, r.Bytes))
		}
	}
	return given
}

// withoutPlacedTimes returns the part of a text that TimedValue gives to the parser of package layout.
func withoutPlacedTimes(text string) string {
	if !strings.HasSuffix(text, "}") && strings.Contains(text, "]=") { // A string in braces may have any content.
		text = strings.Trim(placedTime.Split(text, 2)[0], ", ")
	}
	return withPlainBlanks(text)
}

// placedTimes reads a text in which placedTime has matched at these places.
func placedTimes(text string, places [][]int, size int, by layout.Layout) (t Timed, err error) {
	t.Bytes = make([]byte, size)
	if rest := strings.Trim(text[:places[0][0]], ", "); rest != "" {
		t, err = TimedValue(rest, size, by)
		if err != nil {
			return Timed{}, err
		}
	}
	for i, at := range places {
		end := len(text)
		if i+1 < len(places) {
			end = places[i+1][0]
		}
		from, _ := strconv.Atoi(text[at[2]:at[3]]) // placedTime has matched few digits.
		to, _ := strconv.Atoi(text[at[4]:at[5]])
		word := strings.Trim(text[at[1]:end], ", ")
		if from >= to || to > size || !isTime(word) {
			return Timed{}, fmt.Errorf("value[%d:%d]=%s: want the bytes of a time field, and %s", from, to, Shorten(word), TimeForms)
		}
		t.Times = append(t.Times, layout.Replacement{At: from, Bytes: to - from, Text: word})
	}
	return t, nil
}

// TimedJSON is ValueJSON with texts for the times. It returns the string of Timed.String if the type
// has no integer for one of them.
func (t *Types) TimedJSON(value Timed) []byte {
	if len(value.Times) == 0 {
		return t.ValueJSON(value.Bytes)
	}
	value.Bytes = slices.Clone(value.Bytes)
	for _, r := range value.Times {
		clear(value.Bytes[r.At:][:r.Bytes])
	}
	if by := &t.Value; by.Known() && by.Bytes == len(value.Bytes) {
		text := string(layout.AppendJSONWith(nil, by, value.Bytes, value.Times))
		if !slices.ContainsFunc(value.Times, func(r layout.Replacement) bool { return !strings.Contains(text, r.Text) }) {
			return []byte(text)
		}
	}
	return strconv.AppendQuote(nil, value.String())
}
