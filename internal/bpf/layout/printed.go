package layout

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Parse needs the type of a text. A dump may have been printed by another version of that type, so this
// file reads a text of Format by its punctuation alone:
//
//	value  = struct | array | word                {limit: 5, ports: [80, 443]}
//	struct = "{" name ":" value, ... "}"          also a union
//	array  = "[" value, ... "]"
//	word   = a quoted string, or all up to the next , } or ]

// maxDepth limits the nesting of a printed text, which may come from any file.
const maxDepth = 64

// kernelWord is what Format prints for the kernel's own data, which has no content.
const kernelWord = "-"

// printedKind says which rule of the grammar a printed value follows.
type printedKind uint8

const (
	printedWord printedKind = iota
	printedStruct
	printedArray
)

// printed is a value in a text of Format, as a tree.
type printed struct {
	kind  printedKind
	name  string    // name is empty unless the value is a member of a struct.
	word  string    // word is empty unless the kind is printedWord.
	parts []printed // parts has the members of a struct, or the elements of an array.
}

// parsePrinted returns the tree of a text. With an error, the tree has the outermost parts that were
// complete before the fault.
func parsePrinted(text string) (printed, error) {
	p := parser{left: text}
	v, err := p.printedValue(maxDepth)
	if err != nil {
		return v, err
	}
	if strings.TrimLeft(p.left, blanks) != "" {
		return v, fmt.Errorf("unexpected %s", cut(p.left))
	}
	return v, nil
}

// printedValue consumes one value, in which structs and arrays may nest depthLeft deep.
func (p *parser) printedValue(depthLeft int) (printed, error) {
	next := p.peek()
	if next != '{' && next != '[' {
		return p.printedWord()
	}
	if depthLeft == 0 {
		return printed{}, errors.New("it is nested too deeply")
	}
	p.eat(next)
	if next == '{' {
		members, err := p.printedParts('}', func() (printed, error) { return p.printedMember(depthLeft - 1) })
		return printed{kind: printedStruct, parts: members}, err
	}
	elements, err := p.printedParts(']', func() (printed, error) { return p.printedValue(depthLeft - 1) })
	return printed{kind: printedArray, parts: elements}, err
}

// printedParts consumes a list with commas, and its closing bracket. readPart consumes one part.
func (p *parser) printedParts(closing byte, readPart func() (printed, error)) ([]printed, error) {
	var parts []printed
	for !p.eat(closing) {
		if len(parts) > 0 && !p.eat(',') {
			return parts, fmt.Errorf("unexpected %s, want a comma or %c", cut(p.left), closing)
		}
		part, err := readPart()
		if err != nil {
			return parts, err
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// printedMember consumes "name: value".
func (p *parser) printedMember(depthLeft int) (printed, error) {
	end := strings.IndexAny(p.left, ":,{}[]")
	if end < 0 || p.left[end] != ':' {
		return printed{}, fmt.Errorf("%s is no name: value", cut(p.left))
	}
	name := strings.TrimSpace(p.left[:end])
	p.left = p.left[end+1:]
	v, err := p.printedValue(depthLeft)
	v.name = name
	return v, err
}

// printedWord consumes a value without parts, such as a number, an address or a string.
func (p *parser) printedWord() (printed, error) {
	end := wordLength(p.left)
	word := strings.TrimSpace(p.left[:end])
	p.left = p.left[end:]
	if word == "" {
		return printed{}, errors.New("a value is missing")
	}
	return printed{kind: printedWord, word: word}, nil
}

// wordLength returns the length of the word with which a text begins. Only a quoted string can contain
// commas and closing brackets.
func wordLength(text string) int {
	if quoted, err := strconv.QuotedPrefix(text); err == nil {
		return len(quoted)
	}
	if end := strings.IndexAny(text, ",}]"); end >= 0 {
		return end
	}
	return len(text)
}

// isZero reports whether each word in the value is one that Format prints for zero bytes.
func (v *printed) isZero() bool {
	if v.kind != printedWord {
		return !slices.ContainsFunc(v.parts, func(part printed) bool { return !part.isZero() })
	}
	switch v.word {
	case "false", `""`, kernelWord:
		return true
	}
	return strings.Trim(v.word, "0.:") == "" // Examples are 0, 0.0.0.0, :: and restZero.
}

// endOfMember follows the names within a member, so that {a: {b: 1}} and {a: 1, b: 1} differ.
const endOfMember = ""

// appendNames appends the names of all members, depth first. It leaves out what depends on the values,
// so that all texts of one type give the same names.
func (v *printed) appendNames(names []string) []string {
	if v.kind == printedArray && len(v.parts) > 0 {
		// The number of printed elements varies, and the first element has the names of all.
		return v.parts[0].appendNames(names)
	}
	for _, part := range v.parts {
		if part.name == padding || isPadding(part.name) { // Padding is printed only if it is not zero.
			continue
		}
		names = append(names, part.name)
		names = part.appendNames(names)
		names = append(names, endOfMember)
	}
	return names
}
