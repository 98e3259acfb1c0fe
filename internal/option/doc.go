// Package option validates the options of a map, and derives what follows from them.
//
// MapConfig and MapOptions are what the user writes. The public package node/option defines both, with
// their text form. Logic that only mapgossip itself needs lives here.
//
// Parse turns the options that are text (Keeps, Free, Fields, Members, Exclude) into typed values,
// once. No other package searches that text. A Set has the parsed maps of one member, and answers what
// depends on several options or several maps, so that its callers need no conditions on single options.
//
// The package opens no kernel map and no socket. It reads only the object file that the option
// Types names, in FileTypes.
//
// The checks are in check.go, and what follows from the options is in parsed.go and implied.go.
// lifetime.go has both the checks and the derivations for the options that expire idle elements.
package option
