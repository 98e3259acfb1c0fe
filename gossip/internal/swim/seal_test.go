package swim

import (
	"bytes"
	"encoding/hex"
	"testing"
)

// TestXAES checks the test vectors of c2sp.org/XAES-256-GCM.
func TestXAES(t *testing.T) {
	nonce := []byte("ABCDEFGHIJKLMNOPQRSTUVWX")
	for _, test := range []struct {
		key          byte
		header, want string
	}{
		{1, "", "ce546ef63c9cc60765923609b33a9a1974e96e52daf2fcf7075e2271"},
		{3, "c2sp.org/XAES-256-GCM", "986ec1832593df5443a179437fd083bf3fdb41abd740a21f71eb769d"},
	} {
		k, err := newXAES(bytes.Repeat([]byte{test.key}, 32))
		if err != nil {
			t.Fatal(err)
		}
		aead, err := k.of(nonce)
		if err != nil {
			t.Fatal(err)
		}
		got := aead.Seal(nil, nonce[12:], []byte("XAES-256-GCM"), []byte(test.header))
		if hex.EncodeToString(got) != test.want {
			t.Errorf("%x, want %s", got, test.want)
		}
		if message, err := k.open(nil, []byte(test.header), append(bytes.Clone(nonce), got...)); string(message) != "XAES-256-GCM" {
			t.Errorf("%q, %v", message, err)
		}
	}
}

// OpenPacket returns a packet unchanged unless a member's key sealed a well-formed message in it.
// memberlist then refuses the packet.
func TestSealsOfStrangers(t *testing.T) {
	ours, err := NewKeyring([][]byte{bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)})
	if err != nil {
		t.Fatal(err)
	}
	theirs, _ := NewKeyring([][]byte{bytes.Repeat([]byte{3}, 32)})
	old, _ := NewKeyring([][]byte{bytes.Repeat([]byte{2}, 32)})
	label := append([]byte{labelByte, 4}, "name"...)
	message := append([]byte{1}, bytes.Repeat([]byte{7}, 50)...)
	packet := append(bytes.Clone(label), message...)
	for name, test := range map[string]struct {
		by    *Keyring
		inner []byte
		opens bool
	}{
		"the key that encrypts":       {ours, packet, true},
		"another key":                 {old, packet, true},
		"a key of others":             {theirs, packet, false},
		"nothing":                     {ours, label, false},
		"memberlist's old encryption": {ours, append(bytes.Clone(label), make([]byte, 50)...), false},
		"too little":                  {ours, append(bytes.Clone(label), message[:29]...), false},
	} {
		sealed, err := test.by.SealPacket(test.inner)
		if err != nil || bytes.Contains(sealed, message[1:20]) || len(sealed) != len(test.inner)+sealedBytes {
			t.Errorf("%s: %x, %v", name, sealed, err)
		}
		got := ours.OpenPacket(bytes.Clone(sealed))
		if want := map[bool][]byte{true: test.inner, false: sealed}[test.opens]; !bytes.Equal(got, want) {
			t.Errorf("%s: %x, want %x", name, got, want)
		}
	}
	for _, packet := range [][]byte{nil, {labelByte}, {labelByte, 200, 1}, label, packet, append(bytes.Clone(label), 0xe5)} {
		if got := ours.OpenPacket(bytes.Clone(packet)); !bytes.Equal(got, packet) {
			t.Errorf("%x became %x", packet, got)
		}
	}
}
