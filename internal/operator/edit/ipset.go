package edit

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/mapgossip/mapgossip/internal/option/keytext"
)

// An entry has no lifetime of its own, so a load cannot keep the timeouts of a set.
const doubtTimeout keytext.Doubt = "an entry has no lifetime of its own, and stays until it is deleted or the map's option 'expire' ends it: " +
	"to accept that, pipe the file through sed 's/ timeout [0-9]*//'"

// ipsetReader finds the keys in the output of 'ipset save'.
type ipsetReader struct {
	list    *list
	set     string   // set is the name of the set whose entries were read so far.
	created []string // created has the words of the last line "create SET TYPE OPTION...".
}

// key is a keyFinder.
func (r *ipsetReader) key(line string, number int) (string, error) {
	words, err := ipsetWords(line)
	switch {
	case err != nil || len(words) == 0:
		return "", err
	case words[0] == "create":
		r.created = words
		if options := words[min(2, len(words)):]; slices.Contains(options, "netmask") || slices.Contains(options, "bitmask") {
			return "", errors.New("the set has a mask, so each address stands for a network: convert the entries into prefixes")
		}
		return "", nil
	case words[0] != "add" || len(words) < 3:
		return "", errors.New("the file began as the output of 'ipset save', and this line does not fit: want 'add SET KEY'")
	case r.set != "" && words[1] != r.set:
		return "", fmt.Errorf("the file has the sets %s and %s, which may mean different things: save one with 'ipset save SET'", keytext.Shorten(r.set), keytext.Shorten(words[1]))
	}
	r.set = words[1]
	key, options := words[2], words[3:]
	var setType string
	var defaults []string
	if len(r.created) > 2 && r.created[1] == r.set {
		setType, defaults = r.created[2], r.created[3:]
	}
	switch {
	case setType == "list:set":
		return "", errors.New("the entries of a list:set are the names of other sets: save one of those with 'ipset save SET'")
	case slices.Contains(options, "nomatch"):
		return "", errors.New("a nomatch entry is an exception: remove the line, and give its key to --except")
	case strings.Contains(setType, ",") && strings.Contains(key, ",") && !r.list.isKey(key):
		return "", fmt.Errorf("an entry of a %s has several parts: convert the entries into a list of the map's keys", keytext.Shorten(setType))
	}
	if !slices.Contains(options, "timeout") {
		options = defaults
	}
	if i := slices.Index(options, "timeout"); i >= 0 && i+1 < len(options) {
		r.noteTimeout(key, options[i+1], number)
	}
	return key, nil
}

// noteTimeout records a doubt unless the entry is permanent both in the set, where its timeout is
// then 0, and in the map.
func (r *ipsetReader) noteTimeout(key, seconds string, line int) {
	if seconds == "0" && r.list.options.Expire == 0 {
		return
	}
	r.list.doubts.add(doubtTimeout, line, func() string {
		return fmt.Sprintf("key %q with timeout %s", keytext.Shorten(key), keytext.Shorten(seconds))
	})
}

// ipsetWords splits a line into words, and leaves out both kinds of comment: the quoted text of an
// entry, in which ipset escapes nothing, and the rest of the line after # or ;. The name of a set
// may contain these two characters.
func ipsetWords(line string) (words []string, err error) {
	for line = strings.TrimSpace(line); line != ""; line = strings.TrimSpace(line) {
		if len(words) > 3 && words[len(words)-1] == "comment" && line[0] == '"' {
			var closed bool
			_, line, closed = strings.Cut(line[1:], `"`)
			if !closed {
				return nil, errors.New("the entry's comment does not end in this line: remove its line breaks, and check whether the file is cut off")
			}
			words = words[:len(words)-1]
			continue
		}
		end := strings.IndexFunc(line, unicode.IsSpace)
		if end < 0 {
			end = len(line)
		}
		word := line[:end]
		if mark := strings.IndexAny(word, "#;"); mark >= 0 && len(words) != 1 {
			word = word[:mark]
			end = len(line)
		}
		line = line[end:]
		if word != "" {
			words = append(words, word)
		}
	}
	return words, nil
}
