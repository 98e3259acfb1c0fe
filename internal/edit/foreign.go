package edit

import (
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/keytext"
)

// This file reads the output of other tools, such as bpftool and ipset, and recognizes formats that
// cannot be loaded.

var (
	bpftoolDump = regexp.MustCompile(`^\[\s*(\{\s*"key"\s*:\s*\[\s*"0x|\]$)`)
	typedDump   = regexp.MustCompile(`^\[\s*\{\s*"key"\s*:`)
	anyJSON     = regexp.MustCompile(`^(\[\s*)?\{\s*"[^"]*"\s*:|^\[\s*"`)
	ipsetSave   = regexp.MustCompile(`^(create \S+ (hash|bitmap|list):|add \S+ \S)`)
)

// explainFile returns an error that names the file's format if it is recognizably not a list of
// keys, or else nil. head is the start of the file.
func explainFile(head string) error {
	switch {
	case strings.HasPrefix(head, "<"):
		return errors.New("the file is HTML or XML, probably an error page: download the list itself, and let 'curl -f' fail on errors")
	case typedDump.MatchString(head), strings.HasPrefix(head, "key: "):
		return errors.New("the file is bpftool's output for people: use 'bpftool -j map dump'")
	case anyJSON.MatchString(head):
		return errors.New("the file is JSON, and no dump: extract one key a line, such as with jq -r '.cidr // empty'")
	}
	return nil
}

// readBpftool reads the output of 'bpftool -j map dump', which may be one long line.
func (l *list) readBpftool(in *lines) error {
	if l.format.Fields.Translates() {
		return errors.New("the map has translated fields, and bpftool's dump has only one host's times and numbers for them: use 'mapgossip dump -o json'")
	}
	type bytes []string
	var element struct {
		Key, Value bytes
		Values     []struct{ Value bytes }
	}
	digits := func(b bytes) string { return strings.ReplaceAll(strings.Join(b, ""), "0x", "") }
	malformed := func(err error) error {
		return fmt.Errorf("the dump is damaged or incomplete (%w): want the output of 'bpftool -j map dump'", err)
	}
	limited := &io.LimitedReader{R: unbroken{in}, N: maxLineBytes}
	decoder := json.NewDecoder(limited)
	_, _ = decoder.Token() // The caller has seen the bracket.
	for ; decoder.More(); limited.N = maxLineBytes {
		element.Key, element.Value, element.Values = nil, nil, nil
		if err := decoder.Decode(&element); err != nil {
			return malformed(err)
		}
		if len(element.Values) > 0 { // All CPUs get the first CPU's value, as with put.
			element.Value = element.Values[0].Value
		}
		key, value, err := l.decode(digits(element.Key), digits(element.Value), l.format.Shape.KeyBytes, l.format.Shape.ValueBytes)
		// A counter stands for the sum over all CPUs.
		for cpu := 1; cpu < len(element.Values) && len(l.counters) > 0 && err == nil; cpu++ {
			var other []byte
			if _, other, err = l.decode(digits(element.Key), digits(element.Values[cpu].Value), len(key), len(value)); err == nil {
				l.addCounters(value, other)
			}
		}
		if err == nil {
			err = l.addHost(key, value, 0)
		}
		if err != nil {
			return fmt.Errorf("key %q: %w", keytext.Shorten(digits(element.Key)), err)
		}
	}
	if _, err := decoder.Token(); err != nil {
		return malformed(err)
	}
	if _, err := decoder.Token(); err != io.EOF {
		return malformed(errors.New("text follows its last entry"))
	}
	return nil
}

// unbroken reads a file as one stream, so that the limit on a line does not apply.
// It turns the invisible characters that editors add into blanks.
type unbroken struct{ in *lines }

func (u unbroken) Read(p []byte) (int, error) {
	if u.in.text == "" {
		if u.in.fill(); u.in.text == "" {
			return 0, u.in.err
		}
	}
	n := copy(p, u.in.text)
	u.in.text = u.in.text[n:]
	for i, b := range p[:n] {
		if b < ' ' || b > '~' {
			p[i] = ' '
		}
	}
	return n, nil
}

// A keyFinder returns the text of the key in a line, or "" if the line has none.
type keyFinder func(line string, number int) (string, error)

// plainKey finds the key in a line of a list.
func (l *list) plainKey(line string, number int) (string, error) {
	key := withoutComment(line)
	if comment := line[len(key):]; len(comment) > 1 && comment[1] != ' ' && key != "" && key == strings.TrimSpace(key) {
		l.doubts.add(doubtColumn, number, quoted("the line", line))
	}
	if key = strings.TrimSpace(key); strings.Trim(key, ",") == "" { // A spreadsheet saves an empty row as commas.
		return "", nil
	}
	return key, nil
}

// ipsetKeys returns the keyFinder for the output of 'ipset save'.
func ipsetKeys() keyFinder {
	set := ""
	return func(line string, _ int) (string, error) {
		words := strings.Fields(withoutComment(line))
		switch {
		case slices.Contains(words, "netmask") || slices.Contains(words, "bitmask"):
			return "", errors.New("the set has a mask, so each address stands for a network: convert the entries into prefixes")
		case len(words) == 0 || words[0] == "create":
			return "", nil
		case words[0] != "add" || len(words) < 3:
			return "", errors.New("the file began as the output of 'ipset save', and this line does not fit: want 'add SET KEY'")
		case set != "" && words[1] != set:
			return "", fmt.Errorf("the file has the sets %s and %s, which may mean different things: save one with 'ipset save SET'", keytext.Shorten(set), keytext.Shorten(words[1]))
		case slices.Contains(words[3:], "nomatch"):
			return "", errors.New("a nomatch entry is an exception: remove the line, and give its key to --except")
		}
		set = words[1]
		return words[2], nil
	}
}

// columnKeys returns the keyFinder for a column of a table, by its number from 1 or by its heading.
func (l *list) columnKeys(column string) (keyFinder, error) {
	index, err := strconv.Atoi(column)
	if err == nil && index < 1 {
		return nil, fmt.Errorf("--column %s: columns count from 1", column)
	}
	first, separator := true, rune(0)
	return func(line string, _ int) (string, error) {
		text := strings.TrimSpace(strings.TrimLeft(line, "#;"))
		// If semicolons separate the columns, a leading semicolon is an empty cell and not a comment.
		isComment := strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") && (first && strings.HasPrefix(line, "; ") || !first && separator != ';')
		if strings.Trim(line, ",; ") == "" || isComment && index > 0 {
			return "", nil
		}
		if !isComment {
			text = line
		}
		if first {
			separator = separatorOf(text)
		}
		cells := cellsOf(text, separator)
		if index == 0 { // Some feeds put their headings into a comment.
			index = 1 + slices.IndexFunc(cells, func(cell string) bool { return strings.EqualFold(cell, column) })
			if first = index == 0; first && !isComment {
				return "", fmt.Errorf("no column has the heading %q: the first row has %s", column, keytext.Shorten(strings.Join(cells, ", ")))
			}
			return "", nil
		}
		if index > len(cells) {
			return "", fmt.Errorf("the row has no column %s: check --column, and whether the file is cut off or has line breaks within cells", column)
		}
		cell, mayBeHeading := cells[index-1], first
		if first = false; mayBeHeading && !strings.ContainsAny(cell, ".:") && !l.isKey(cell) {
			return "", nil
		}
		return cell, nil
	}, nil
}

func (l *list) isKey(text string) bool {
	_, _, err := l.format.Declared.Append(nil, text, &l.format.Shape, &l.format.Key)
	return err == nil
}

// separatorOf returns the most frequent separator of columns in a row, or a blank.
func separatorOf(row string) rune {
	best, most := ' ', 0
	for _, r := range "\t;,|" {
		if n := strings.Count(row, string(r)); n > most {
			best, most = r, n
		}
	}
	return best
}

func cellsOf(row string, separator rune) []string {
	if separator == ' ' {
		return strings.Fields(row)
	}
	cells := strings.Split(row, string(separator))
	if strings.Contains(row, `"`) {
		reader := csv.NewReader(strings.NewReader(row))
		reader.Comma, reader.LazyQuotes, reader.TrimLeadingSpace = separator, true, separator != '\t'
		if unquoted, err := reader.Read(); err == nil {
			cells = unquoted
		}
	}
	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}
	return cells
}
