// Package quickjson decodes the rows of listings and loads, of which there are millions. It accepts
// what encoding/json accepts, and words its errors alike, but reads each byte only once.
//
// The library is a mirror of encoding/json/v2, which replaces it once the module needs Go 1.27.
package quickjson

import (
	"bytes"
	"fmt"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	jsonv1 "github.com/go-json-experiment/json/v1"
)

// Unmarshal is json.Unmarshal of encoding/json. After an error, to may be filled in part.
func Unmarshal(text []byte, to any) error {
	return unmarshal(text, to, json.RejectUnknownMembers(false))
}

// UnmarshalKnown is Unmarshal that refuses a member for which a struct has no field.
func UnmarshalKnown(text []byte, to any) error {
	return unmarshal(text, to, json.RejectUnknownMembers(true))
}

// Text returns the string that an object has under a name. It does not read what follows that member.
func Text(object []byte, name string) (string, error) {
	d := jsontext.NewDecoder(bytes.NewBuffer(object))
	start, err := d.ReadToken()
	for err == nil && start.Kind() == '{' && d.PeekKind() == '"' {
		var member jsontext.Token
		member, err = d.ReadToken()
		if err == nil && member.String() == name && d.PeekKind() == '"' {
			text, err := d.ReadToken()
			return text.String(), err
		}
		err = d.SkipValue()
	}
	return "", fmt.Errorf("the JSON has no object with a string %q", name)
}

func unmarshal(text []byte, to any, option json.Options) error {
	// The errors of encoding/json take a second pass over the text, so only a fault pays for them.
	if json.Unmarshal(text, to, jsonv1.DefaultOptionsV1(), jsonv1.ReportErrorsWithLegacySemantics(false), option) == nil {
		return nil
	}
	return json.Unmarshal(text, to, jsonv1.DefaultOptionsV1(), option)
}
