package swim

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/memberlist"
)

// Keyring holds the keys with which memberlist encrypts, and the seals that are derived from them. The
// first key encrypts, and all decrypt. Only one of Set, Add, Use and Remove may run at a time; all else
// is safe for concurrent use.
type Keyring struct {
	ring  *memberlist.Keyring
	seals atomic.Pointer[[]*sealKey] // one for each key of ring, in its order
}

// NewKeyring takes one key at least.
func NewKeyring(keys [][]byte) (*Keyring, error) {
	ring, err := memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return nil, err
	}
	k := &Keyring{ring: ring}
	return k, k.derive()
}

// Keys returns the keys, which the caller must not change.
func (k *Keyring) Keys() [][]byte { return k.ring.GetKeys() }

// Add adds a copy of a key to decrypt with.
func (k *Keyring) Add(key []byte) error {
	return errors.Join(k.ring.AddKey(bytes.Clone(key)), k.derive())
}

// Use makes one of the keys the first.
func (k *Keyring) Use(key []byte) error { return errors.Join(k.ring.UseKey(key), k.derive()) }

// Remove removes a key that is not the first.
func (k *Keyring) Remove(key []byte) error {
	// memberlist's RemoveKey changes the slice that a decryption may be reading; UseKey makes a new one first.
	if err := k.ring.UseKey(k.ring.GetPrimaryKey()); err != nil {
		return err
	}
	return errors.Join(k.ring.RemoveKey(bytes.Clone(key)), k.derive())
}

// Set replaces the keys. A key that stays decrypts all the while.
func (k *Keyring) Set(keys [][]byte) error {
	for _, key := range keys {
		if err := k.Add(key); err != nil {
			return err
		}
	}
	if err := k.Use(keys[0]); err != nil {
		return err
	}
	for _, old := range k.Keys() {
		if slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			continue
		}
		if err := k.Remove(old); err != nil {
			return err
		}
	}
	return nil
}

// derive makes the seals that belong to the keys.
func (k *Keyring) derive() error {
	var seals []*sealKey
	for _, key := range k.Keys() {
		s, err := newSealKey(key)
		if err != nil {
			return err
		}
		seals = append(seals, s)
	}
	k.seals.Store(&seals)
	return nil
}
