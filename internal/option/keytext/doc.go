// Package keytext reads the keys of maps as people type them and as commands print them.
//
// Every form in which a key is printed parses back to that key, with or without the key's type. A
// text can stand for more than one key: it may omit fields, or have two readings, as 8080 has in
// hex and in decimal. So Parse returns a set, Keys, which filters entries by Keys.Match.
// Keys.Resolve picks the one key that is meant, based on what the map contains.
//
// A value may also have times in words, which TimedValue hands on for the agent to convert.
//
// The package opens no map and has no state. Start reading at Parse, which lists the forms.
package keytext
