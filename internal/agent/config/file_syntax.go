package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"github.com/mapgossip/mapgossip/internal/text/textfile"
)

// fileFault is an error at one line of a configuration file.
type fileFault struct {
	path string
	line int
	err  error
}

func (f fileFault) Error() string { return fmt.Sprintf("%s:%d: %v", f.path, f.line, f.err) }
func (f fileFault) Unwrap() error { return f.err }

// fault records an error at a line. A line number beyond the end of the file becomes the last line.
func (f *File) fault(line int, format string, args ...any) {
	f.Faults = append(f.Faults, fileFault{f.path, min(max(line, 1), f.lines), fmt.Errorf(format, args...)})
}

const wantSetting = "want NAME: VALUE, with a space after the colon"

// explainSyntax translates an error of the YAML library into a fault that names the line and the
// correction.
func (f *File) explainSyntax(err error, text []byte) {
	var e *yaml.LoadError
	if !errors.As(err, &e) {
		f.fault(1, "%w", err)
		return
	}
	if line, cause := textfile.ExplainYAML(e, string(text)); cause != nil {
		f.fault(line, "%w", cause)
		return
	}
	lines := textfile.Lines(string(text))
	line, begin := e.Mark.Line, e.ContextMark.Line
	if above := missingColonAbove(lines, line); strings.Contains(e.Message, "mapping values are not allowed") && above > 0 {
		f.fault(above, wantSetting)
		return
	}
	for _, known := range []struct{ message, sentence string }{
		{"mapping values are not allowed", "a colon is not expected here: indent the line like the one above it, or put a text with a colon in quotes"},
		{"block sequence entries are not allowed", "a list cannot begin here: begin it on a line of its own"},
		{"cannot start any token", "a value cannot begin with this character: put it in quotes"},
		{"alphabetic or numeric character", "a value cannot begin with this character: put it in quotes"},
		{"did not find expected '-' indicator", "the indentation fits neither the list above it nor one of its items"},
		{"did not find expected key", "the indentation does not fit the lines above it"},
	} {
		if strings.Contains(e.Message, known.message) {
			f.fault(cmp.Or(line, begin), "%s", known.sentence)
			return
		}
	}
	switch {
	case strings.Contains(e.Message, "expected ',' or") && opensBracket(text, e.Mark):
		f.fault(line, `put a text that has brackets in quotes, such as "value[0:8]"`)
	case strings.Contains(e.Message, "could not find expected ':'"): // The parser notices a missing colon only on a later line.
		f.fault(cmp.Or(begin, line), wantSetting)
	case strings.Contains(e.Message, "expected ',' or"):
		f.fault(begin, "the bracket that opens here is not closed before line %d: add %s", line, e.Message[len(e.Message)-3:])
	case strings.Contains(e.Message, "unexpected end of stream"):
		f.fault(begin, "the quote that opens here is not closed")
	case strings.Contains(e.Message, "unknown anchor"):
		f.fault(line, "%s: put a value that begins with * in quotes", e.Message)
	case line == 0:
		f.fault(1+slices.IndexFunc(lines, isBinary), "this is not text: save the file as UTF-8")
	default:
		f.fault(line, "%s", e.Message)
	}
}

// opensBracket reports whether text has [ or { at the parser's position.
func opensBracket(text []byte, at yaml.Mark) bool {
	runes := []rune(string(text)) // at.Index counts runes, not bytes.
	return at.Index < len(runes) && (runes[at.Index] == '[' || runes[at.Index] == '{')
}

// missingColonAbove returns the number of the last content line before the given line, if that
// content line lacks a colon. Otherwise it returns 0. Comments and blank lines are skipped.
func missingColonAbove(lines []string, number int) int {
	for i := min(number-1, len(lines)) - 1; i >= 0; i-- {
		line := strings.TrimSpace(lines[i])
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		if line[0] != '-' && !strings.ContainsAny(line, ":]}") {
			return i + 1
		}
		return 0
	}
	return 0
}

// isBinary reports whether a line has invalid UTF-8 or control characters.
func isBinary(line string) bool {
	return !utf8.ValidString(line) || strings.ContainsFunc(strings.TrimSpace(line), unicode.IsControl)
}
