package edit

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// Input with two likely meanings is doubtful. A write refuses it, and says how to write each meaning.
// A lenient write takes the input literally, and returns the same text as a warning. Package keytext
// has the doubts about single keys and values.

type lenientKey struct{}

// Lenient returns a context in which writes take doubtful input literally.
func Lenient(ctx context.Context) context.Context { return context.WithValue(ctx, lenientKey{}, true) }

// IsLenient reports whether ctx comes from Lenient.
func IsLenient(ctx context.Context) bool { return ctx.Value(lenientKey{}) != nil }

// allow parses Options.Allow. Each word answers one doubt, so that a script keeps all other checks.
func (l *list) allow(words string) error {
	answers := map[string]keytext.Doubt{"members": doubtMember, "columns": doubtNextColumn, "cpus": doubtCPUs,
		"hex": doubtHexOrTyped, "text": doubtTextWins, "untyped": doubtUntyped}
	for _, word := range strings.Fields(strings.ReplaceAll(words, ",", " ")) {
		if answers[word] == "" {
			return fmt.Errorf("--allow %q: want one of %s", keytext.Shorten(word), strings.Join(slices.Sorted(maps.Keys(answers)), ", "))
		}
		l.allowed = append(l.allowed, answers[word])
	}
	return nil
}

// doubts keeps the first case of each kind of doubt, and counts the rest.
type doubts []doubtCase

type doubtCase struct {
	doubt   keytext.Doubt
	subject string
	line    int
	more    int
}

// add records a case, unless d is empty. subject is called only for the first case of a kind.
func (ds *doubts) add(d keytext.Doubt, line int, subject func() string) {
	if d == "" {
		return
	}
	if i := slices.IndexFunc(*ds, func(c doubtCase) bool { return c.doubt == d }); i >= 0 {
		(*ds)[i].more++
		return
	}
	*ds = append(*ds, doubtCase{doubt: d, subject: subject(), line: line})
}

func (c doubtCase) err() error {
	more := ""
	if c.more > 0 {
		more = " (and " + phrase.Count(c.more, "more case") + ")"
	}
	return atLine(c.line, fmt.Errorf("%s%s: %s", c.subject, more, c.doubt))
}

// String returns one line for each kind of doubt.
func (ds doubts) String() string {
	var lines []string
	for _, c := range ds {
		lines = append(lines, c.err().Error())
	}
	return strings.Join(lines, "\n")
}

// A question is a doubt that the map's content may settle. It runs on the event loop, and adds the
// doubt unless the map already holds what the input says.
type question func(Iteration)

// judge returns the refusal of a list that has doubtful input, unless ctx is lenient.
func (m *Map) judge(ctx context.Context, l *list) error {
	reader := writer{Map: m, list: l}
	if err := reader.each(ctx, len(l.questions), func(it Iteration, i int) { l.questions[i](it) }); err != nil {
		return err
	}
	l.doubts = slices.DeleteFunc(l.doubts, func(c doubtCase) bool { return slices.Contains(l.allowed, c.doubt) })
	if len(l.doubts) == 0 || IsLenient(ctx) {
		return nil
	}
	return m.badInput(l.doubts[0].err())
}

func quoted(what, text string) func() string {
	return func() string { return fmt.Sprintf("%s %q", what, keytext.Shorten(text)) }
}
