package phrase

import "regexp"

// special matches each character that a shell may not take as it is.
var special = regexp.MustCompile(`[^\w@%+=:,./~-]`)

// Word returns a name or a path as one word of a command. It uses no quotes, because a message has
// the whole command in quotes.
func Word(text string) string { return special.ReplaceAllString(text, `\$0`) }
