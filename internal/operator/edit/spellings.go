package edit

import (
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option/keytext"
)

const doubtMixed keytext.Doubt = "it can be a decimal number, but other keys of the list are hex: write numbers throughout, or hex with colons between the bytes"

// spellings records how the keys of a list are written. Digits are a number, but the other lines can
// show that they were meant as something else.
type spellings struct {
	addresses bool
	hex       bool       // hex means that a key of a numeric type is in hex without 0x.
	untyped   listedLine // untyped is the first decimal key of a map without types.
	decimal   listedLine // decimal is the first number that could also be hex.
}

type listedLine struct {
	text   string
	number int
}

// noteSpelling records a key that is not written as an address.
func (l *list) noteSpelling(text string, key []byte, line int) {
	isUntyped := !l.format.Key.Known() && len(text) != 2*len(key) && keytext.Decimal(text, len(key)) != nil
	switch s := &l.spellings; {
	case isUntyped && s.untyped.text == "":
		s.untyped = listedLine{text, line}
	case len(text) != 2*len(key) || !keytext.IsNumber(&l.format.Key) || l.format.Declared.Kind != "":
	case strings.EqualFold(text, hex.EncodeToString(key)):
		s.hex = s.hex || l.format.Key.Format(key) != text
	case s.decimal.text == "" && strings.Trim(text, "0123456789") == "":
		s.decimal = listedLine{text, line}
	}
}

// mayBeStrayNumber reports whether a list has a number in a map that may hold addresses. A server's
// "404" looks like that, and so does an address at which a download broke off.
func (l *list) mayBeStrayNumber() bool {
	return l.spellings.untyped.text != "" && l.format.Declared.TakesAddresses(&l.format.Shape)
}

// checkSpellings refuses a number among addresses, and doubts a number among keys in hex.
func (l *list) checkSpellings() error {
	s := &l.spellings
	if s.addresses && l.mayBeStrayNumber() {
		return atLine(s.untyped.number, fmt.Errorf("key %q: this is a number, and other keys are addresses: check whether the file is cut off", s.untyped.text))
	}
	if s.hex && s.decimal.text != "" {
		l.doubts.add(doubtMixed, s.decimal.number, quoted("key", s.decimal.text))
	}
	return nil
}
