package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// fileFault is a fault of a configuration file.
type fileFault struct {
	path string
	line int
	err  error
}

func (f fileFault) Error() string { return fmt.Sprintf("%s:%d: %v", f.path, f.line, f.err) }
func (f fileFault) Unwrap() error { return f.err }

// fault adds a fault. What is missing at the end of the file counts as missing in its last line.
func (f *File) fault(line int, format string, args ...any) {
	f.Faults = append(f.Faults, fileFault{f.path, min(max(line, 1), f.lines), fmt.Errorf(format, args...)})
}

// tabs reports the lines that a tab indents, and those around code in Markdown.
func (f *File) tabs(text []byte) {
	number := 0
	for line := range bytes.Lines(text) {
		number++
		indent := line[:len(line)-len(bytes.TrimLeft(line, " \t"))]
		if bytes.Contains(indent, []byte("\t")) && len(bytes.TrimSpace(line)) > 0 {
			f.fault(number, "a tab indents this line: YAML allows only spaces there")
		}
		if bytes.HasPrefix(line, []byte("```")) {
			f.fault(number, "this line is Markdown: remove it")
		}
	}
}

const wantSetting = "want NAME: VALUE, with a space after the colon"

// syntax reports an error of the YAML library: the line to correct, and how.
func (f *File) syntax(err error, text []byte) {
	var e *yaml.LoadError
	if !errors.As(err, &e) {
		f.fault(1, "%w", err)
		return
	}
	line, begin := e.Mark.Line, e.ContextMark.Line
	if above := lineAbove(text, line); strings.Contains(e.Message, "mapping values are not allowed") && above > 0 {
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
	case strings.Contains(e.Message, "could not find expected ':'"): // line has what follows
		f.fault(cmp.Or(begin, line), wantSetting)
	case strings.Contains(e.Message, "expected ',' or"):
		f.fault(begin, "the bracket that opens here is not closed before line %d: add %s", line, e.Message[len(e.Message)-3:])
	case strings.Contains(e.Message, "unexpected end of stream"):
		f.fault(begin, "the quote that opens here is not closed")
	case strings.Contains(e.Message, "unknown anchor"):
		f.fault(line, "%s: put a value that begins with * in quotes", e.Message)
	case line == 0:
		f.fault(1+slices.IndexFunc(bytes.SplitAfter(text, []byte("\n")), notText), "this is not text: save the file as UTF-8")
	default:
		f.fault(line, "%s", e.Message)
	}
}

// opensBracket reports whether a bracket opens at a place in text.
func opensBracket(text []byte, at yaml.Mark) bool {
	runes := []rune(string(text)) // which at.Index counts
	return at.Index < len(runes) && (runes[at.Index] == '[' || runes[at.Index] == '{')
}

// lineAbove returns the number of the line above that one, without comments and blank
// lines, if it lacks a colon and so cannot be a setting; else 0.
func lineAbove(text []byte, number int) int {
	lines := bytes.Split(text, []byte("\n"))
	for i := number - 2; i >= 0; i-- {
		line := bytes.TrimSpace(lines[i])
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		if line[0] != '-' && !bytes.ContainsAny(line, ":]}") {
			return i + 1
		}
		return 0
	}
	return 0
}

// notText reports whether a line has what no text has.
func notText(line []byte) bool {
	return !utf8.Valid(line) || bytes.ContainsFunc(bytes.TrimSpace(line), unicode.IsControl)
}
