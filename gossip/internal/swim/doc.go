// Package swim holds all code that depends on internals of hashicorp/memberlist, our implementation
// of the SWIM protocol: the bytes of its packets and streams, the timing of its timers, the text
// of its log lines and errors, and one private field. Other packages use only memberlist's API.
//
// The package describes memberlist v0.7.0, and knows nothing of members, maps or entries. The tests in
// contract_test.go run the real memberlist, and fail if an upgrade changes anything described here.
// Members of the last release keep sending the old bytes, so a changed byte needs a second decoder,
// not a new constant.
//
// Start reading at message.go, which has the layout of messages.
//
//	message.go   the layout, and the messages that must not reach memberlist
//	packet.go    frames in packets, without memberlist's goroutines and queue
//	alive.go     this member's alive message, without memberlist's queue
//	frame.go     frames in sealed streams, without memberlist's copies
//	pushpull.go  reading the list of members in a stream, and adding a card
//	keyring.go   keys that can change while memberlist uses them
//	seal.go      memberlist's encryption, and a second seal around it
//	config.go    settings and timers
//	log.go       the meaning of log lines and errors
//
// HAZARD: memberlist reports a suspicion or a refused sender only in its log. If such a line
// changes, suspects show as alive until they are dead, or refused senders are not reported.
package swim
