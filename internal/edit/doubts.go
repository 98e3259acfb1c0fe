package edit

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/internal/phrase"
)

// These are the warnings about ambiguous input, which is accepted for compatibility. Package
// keytext has the warnings about single keys.
const (
	doubtHostBits keytext.Doubt = "the prefix has host bits, which are cleared: check its length, and whether the file is cut off"
	doubtMember   keytext.Doubt = "it covers the address of a member, which a block would cut off: use 'load --except members'"
	doubtColumn   keytext.Doubt = "the text after ; or # is ignored as a comment, but looks like a further column: use 'load --column', or put a blank before a comment"
	doubtReplace  keytext.Doubt = "check whether the file is complete"
)

// linesAsKeys is the subject of the warning about a tool's output, whose text names the tool.
const linesAsKeys = "each line is taken for a key"

// doubts collects warnings about ambiguous input. It keeps the first case of each kind, and counts
// the rest.
type doubts []doubtCase

type doubtCase struct {
	doubt   keytext.Doubt
	subject string
	line    int
	more    int
}

// add records a warning, unless d is empty. subject is called only for the first case of a kind.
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

// refusedByStrict reports whether --strict refuses a file with this warning. The list is closed,
// because scripts depend on what release 0.7.0 has accepted: a new warning only warns. For the same
// reason, input that has passed must not get a warning of this list.
func (c doubtCase) refusedByStrict() bool {
	switch c.doubt {
	case doubtHostBits, doubtMember, doubtColumn, doubtReplace, doubtMixed, doubtCPUs, doubtPermanent,
		doubtExpires, doubtGone, doubtRenamed, doubtHexWins, doubtTextWins, doubtShared, doubtUntyped:
		return true
	}
	return c.doubt.RefusedByStrict() || c.subject == linesAsKeys
}

// strictFault returns why --strict refuses the input, or nil if all warnings pass.
func (ds doubts) strictFault() error {
	i := slices.IndexFunc(ds, doubtCase.refusedByStrict)
	if i < 0 {
		return nil
	}
	return fmt.Errorf("%w; --strict refuses that", ds[i].err())
}

func (c doubtCase) err() error {
	more := ""
	if c.more > 0 {
		more = " (and " + phrase.Count(c.more, "more case") + ")"
	}
	return atLine(c.line, fmt.Errorf("%s%s: %s", c.subject, more, c.doubt))
}

// String returns one line for each kind of warning.
func (ds doubts) String() string {
	var lines []string
	for _, c := range ds {
		lines = append(lines, c.err().Error())
	}
	return strings.Join(lines, "\n")
}

func quoted(what, text string) func() string {
	return func() string { return fmt.Sprintf("%s %q", what, keytext.Shorten(text)) }
}
