package access

import (
	"errors"
	"strings"
)

// CheckHostName returns an error unless text is one whole DNS name. A pattern is refused, because it
// could include a name that another site controls.
func CheckHostName(text string) error {
	const allowed = "abcdefghijklmnopqrstuvwxyz0123456789-_."
	if strings.Trim(text, ".") == "" || strings.Trim(strings.ToLower(text), allowed) != "" {
		return errors.New("want one host name without a scheme, port or wildcard, such as maps.example.org")
	}
	return nil
}
