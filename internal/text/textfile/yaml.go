package textfile

import (
	"errors"
	"strings"

	"go.yaml.in/yaml/v4"
)

// ExplainYAML returns the line and the cause if the parser has refused a text because of a tab, a
// Markdown fence or an invisible character. Otherwise cause is nil.
func ExplainYAML(refusal *yaml.LoadError, text string) (line int, cause error) {
	lines := Lines(text)
	at := refusal.Mark
	if at.Line < 1 || at.Line > len(lines) {
		return 0, nil
	}
	refused := lines[at.Line-1]
	indent := refused[:len(refused)-len(strings.TrimLeft(refused, " \t"))]
	switch {
	case at.Column <= len(indent) && strings.Contains(indent, "\t"):
		return at.Line, errors.New("a tab indents this line: YAML allows only spaces there")
	case strings.HasPrefix(refused, "```"):
		return at.Line, errors.New("this line is Markdown: remove it")
	}
	// The parser takes an invisible character for text, and may fail only on a later line.
	for i, line := range lines[:at.Line] {
		content, _, _ := strings.Cut(line, "#")
		if err := CheckVisible(content); err != nil {
			return i + 1, err
		}
	}
	return 0, nil
}

// CheckScalars applies CheckVisible to the unquoted names and values of a parsed document, and returns the
// first error with its line. A path that ends in a no-break space would name another file.
func CheckScalars(n *yaml.Node) (line int, err error) {
	isQuoted := n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle) != 0
	if err := CheckVisible(n.Value); err != nil && !isQuoted {
		isBlock := n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0
		for i, text := range Lines(n.Value) {
			if isBlock && CheckVisible(text) != nil {
				return n.Line + 1 + i, err
			}
		}
		return n.Line, err
	}
	for _, child := range n.Content {
		if line, err := CheckScalars(child); err != nil {
			return line, err
		}
	}
	return 0, nil
}
