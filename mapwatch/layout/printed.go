package layout

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// maxDepth limits the nesting of a printed text, which may come from any file.
const maxDepth = 64

// printed is a text of Format, taken apart without the type that it was printed by.
type printed struct {
	name    string // name is empty unless this is a member of a struct or union.
	opening byte   // opening is { or [, or 0 for a single word.
	word    string
	parts   []printed
}

func parsePrinted(text string) (printed, error) {
	p := parser{left: text}
	v, err := p.printed(maxDepth)
	if err == nil && strings.TrimLeft(p.left, blanks) != "" {
		err = fmt.Errorf("unexpected %s", cut(p.left))
	}
	return v, err
}

func (p *parser) printed(depth int) (v printed, err error) {
	closing := byte('}')
	switch next := p.peek(); {
	case next != '{' && next != '[':
		end := strings.IndexAny(p.left, ",}]")
		if end < 0 {
			end = len(p.left)
		}
		if quoted, err := strconv.QuotedPrefix(p.left); err == nil {
			end = len(quoted)
		}
		v.word = strings.TrimSpace(p.left[:end])
		p.left = p.left[end:]
		if v.word == "" {
			return v, errors.New("a value is missing")
		}
		return v, nil
	case depth == 0:
		return v, errors.New("it is nested too deeply")
	case next == '[':
		closing = ']'
	}
	v.opening, p.left = p.left[0], p.left[1:]
	for !p.eat(closing) {
		if len(v.parts) > 0 && !p.eat(',') {
			return v, fmt.Errorf("unexpected %s, want a comma or %c", cut(p.left), closing)
		}
		name := ""
		if v.opening == '{' {
			end := strings.IndexAny(p.left, ":,{}[]")
			if end < 0 || p.left[end] != ':' {
				return v, fmt.Errorf("%s is no name: value", cut(p.left))
			}
			name = strings.TrimSpace(p.left[:end])
			p.left = p.left[end+1:]
		}
		part, err := p.printed(depth - 1)
		if err != nil {
			return v, err
		}
		part.name = name
		v.parts = append(v.parts, part)
	}
	return v, nil
}

// isZero reports whether all words are the way in which Format prints zeros.
func (v *printed) isZero() bool {
	if v.opening != 0 {
		return !slices.ContainsFunc(v.parts, func(part printed) bool { return !part.isZero() })
	}
	return strings.Trim(v.word, "0.:") == "" || v.word == "false" || v.word == `""` || v.word == "-"
}

// appendNames appends the names of all members, in order. It leaves out what depends on the values:
// padding, which is printed only if it is not zero, and all elements of an array but the first.
func (v *printed) appendNames(names []string) []string {
	for i := range v.parts {
		part := &v.parts[i]
		if v.opening == '[' {
			return part.appendNames(names)
		}
		if part.name != padding && !isPadding(part.name) {
			names = append(part.appendNames(append(names, part.name)), "")
		}
	}
	return names
}
