package edit

import (
	"encoding/csv"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option/keytext"
)

// This file finds the keys in lists and tables, and recognizes formats that cannot be loaded.

var (
	bpftoolDump = regexp.MustCompile(`^\[\s*\{\s*"key"\s*:\s*\[\s*"0x`)
	// bpftoolTyped matches the indentation with which bpftool prints a map that has BTF without -j.
	bpftoolTyped = regexp.MustCompile(`^\[\{\r?\n {8}"(key|value)": `)
	bpftoolPlain = regexp.MustCompile(`^(key:\s+[0-9a-f]{2}\s|Found 0 elements)`)
	bpftoolMaps  = regexp.MustCompile(`^(\[\s*\{\s*"id"\s*:\s*\d+,\s*"type"\s*:[^{]*"elements"|\d+: \w+  name )`)
	ipsetSave    = regexp.MustCompile(`^(create \S+ (hash|bitmap|list):|add \S+ \S)`)
	ipsetList    = regexp.MustCompile(`^(Name: .*\s+Type: |<ipsets>|\[\s*\{\s*"name"\s*:[^{]*"type"\s*:\s*")(hash:|bitmap:|list:|\s*<)`)
	errorJSON    = regexp.MustCompile(`^\{\s*"error"\s*:\s*"([^"]{0,200})`)
	webPage      = regexp.MustCompile(`^(?i)<(!doctype|html|\?xml)`)
	anyJSON      = regexp.MustCompile(`^(\[\s*)?\{\s*"[^"]*"\s*:|^\[\s*"`)
)

var (
	errBpftoolPlain = errors.New("the file is bpftool's output for people: use 'bpftool -j map dump'")
	errMarkup       = errors.New("the file is HTML or XML, probably an error page: download the list itself, and let 'curl -f' fail on errors")
)

// addressPattern matches a string that begins like an IP address, but no time of day and no MAC
// address. It lets ranges and ports pass, so that the load refuses what the filter would drop in silence.
const addressPattern = `(?i)^[^0-9a-z]*([0-9]+([.][0-9]+){3}|[0-9a-f:]*::|([0-9a-f]+:){6})`

// addressFilter makes jq print each string that matches addressPattern, whatever its name.
const addressFilter = `.. | strings | select(test("` + addressPattern + `"))`

// explainFile returns an error that names the file's format if it is recognizably not a list of
// keys, or else nil. head is the start of the file.
func explainFile(head string) error {
	switch tool := explainTool(head); {
	case tool != nil:
		return tool
	case strings.HasPrefix(head, "<"):
		return errMarkup
	case anyJSON.MatchString(head):
		return errors.New("the file is JSON, and has no entries with key and value: extract one key a line, such as with jq -r '" + addressFilter + "'")
	}
	return nil
}

// explainTool is explainFile for the formats that no list of keys resembles.
func explainTool(head string) error {
	switch {
	case ipsetList.MatchString(head):
		return errors.New("the file is the output of 'ipset list': use 'ipset save SET'")
	case webPage.MatchString(head):
		return errMarkup
	case bpftoolMaps.MatchString(head):
		return errors.New("the file is bpftool's output for several maps: dump one with 'bpftool -j map dump id ID'")
	case bpftoolTyped.MatchString(head), bpftoolPlain.MatchString(head):
		return errBpftoolPlain
	case errorJSON.MatchString(head):
		return fmt.Errorf("the file is the error message %q: repeat the command that wrote it", errorJSON.FindStringSubmatch(head)[1])
	}
	return nil
}

const doubtColumn keytext.Doubt = "the text after ; or # can be a comment or a further column: put a blank before a comment, or use --column"

const doubtNextColumn keytext.Doubt = "the next column has an address, too, so the row may be a range or a list: write one prefix or address in each line, or add --allow=columns to load this column alone"

// A keyFinder returns the text of the key in a line, or "" if the line has none.
type keyFinder func(line string, number int) (string, error)

// plainKey finds the key in a line of a list.
func (l *list) plainKey(line string, number int) (string, error) {
	key := withoutComment(line)
	if comment := line[len(key):]; len(comment) > 1 && comment[1] != ' ' && key != "" && key == strings.TrimSpace(key) {
		l.doubts.add(doubtColumn, number, quoted("the line", line))
	}
	key = strings.TrimSpace(key)
	if strings.Trim(key, ",") == "" { // A spreadsheet saves an empty row as commas.
		return "", nil
	}
	return key, nil
}

// columnKeys returns the keyFinder for a column of a table, by its number from 1 or by its heading.
func (l *list) columnKeys(column string) (keyFinder, error) {
	index, err := strconv.Atoi(column)
	if err == nil && index < 1 {
		return nil, fmt.Errorf("--column %s: columns count from 1", column)
	}
	first := true
	separator := rune(0)
	return func(line string, number int) (string, error) {
		text := strings.TrimSpace(strings.TrimLeft(line, "#;"))
		// If semicolons separate the columns, a leading semicolon is an empty cell and not a comment.
		isComment := strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") && (first && strings.HasPrefix(line, "; ") || !first && separator != ';')
		if strings.Trim(line, ",; ") == "" || isComment && index > 0 {
			return "", nil
		}
		if !isComment {
			text = line
			l.rows++
		}
		if first {
			separator = separatorOf(text)
		}
		cells := cellsOf(text, separator)
		if index == 0 { // Some feeds put their headings into a comment.
			index = 1 + slices.IndexFunc(cells, func(cell string) bool { return strings.EqualFold(cell, column) })
			first = index == 0
			if first && !isComment {
				return "", fmt.Errorf("no column has the heading %q: the first row has %s", column, keytext.Shorten(strings.Join(cells, ", ")))
			}
			return "", nil
		}
		if index > len(cells) {
			return "", fmt.Errorf("the row has no column %s: check --column, and whether the file is cut off or has line breaks within cells", column)
		}
		cell := cells[index-1]
		mayBeHeading := first
		first = false
		if mayBeHeading && !strings.ContainsAny(cell, ".:") && !l.isKey(cell) {
			return "", nil
		}
		if beginsWithAddress(cells[index:]) && keytext.ParsePrefix(cell).IsValid() {
			l.doubts.add(doubtNextColumn, number, quoted("the row", line))
		}
		return cell, nil
	}, nil
}

// beginsWithAddress reports whether the first cell has an address, apart from the sign of a range.
func beginsWithAddress(cells []string) bool {
	for _, cell := range cells {
		text := strings.TrimLeft(cell, "-–—~.> ")
		isSign := cell != "" && (text == "" || strings.EqualFold(text, "to"))
		if !isSign {
			return keytext.ParsePrefix(text).IsValid()
		}
	}
	return false
}

func (l *list) isKey(text string) bool {
	_, _, err := l.format.Declared.Append(nil, text, &l.format.Shape, &l.format.Key)
	return err == nil
}

// separatorOf returns the most frequent separator of columns in a row, or a blank.
func separatorOf(row string) rune {
	best := ' '
	most := 0
	for _, r := range "\t;,|" {
		if n := strings.Count(row, string(r)); n > most {
			best = r
			most = n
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
		reader.Comma = separator
		reader.LazyQuotes = true
		reader.TrimLeadingSpace = separator != '\t'
		if unquoted, err := reader.Read(); err == nil {
			cells = unquoted
		}
	}
	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}
	return cells
}
