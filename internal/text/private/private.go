// Package private keeps the keys and values of maps out of the texts that everybody may read.
//
// Any error can end up in a status, a probe or a finding, and those are public. So the text of an
// error never has a key or a value. An error that needs one as evidence is an Error, and only the log
// and the answers to operators call Reveal.
package private

import (
	"errors"
	"strings"
)

// Error is an error that withholds a key or a value from its text.
type Error interface {
	error
	// Revealed returns the text with what it withholds.
	Revealed() string
}

// Hide returns an Error with the public text, which wraps whole and reveals its text.
func Hide(whole error, public string) error { return hidden{whole, public} }

type hidden struct {
	whole  error
	public string
}

func (h hidden) Error() string    { return h.public }
func (h hidden) Revealed() string { return Reveal(h.whole) }
func (h hidden) Unwrap() error    { return h.whole }

// Reveal returns the text of err with what the first Error in its chain withholds, or "" for nil.
func Reveal(err error) string {
	if err == nil {
		return ""
	}
	var e Error
	if !errors.As(err, &e) {
		return err.Error()
	}
	return strings.Replace(err.Error(), e.Error(), e.Revealed(), 1)
}
