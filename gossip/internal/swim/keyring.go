package swim

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/memberlist"
)

// Keyring holds memberlist's encryption keys, and the keys for the outer encryption layer (seal.go)
// that are derived from them. The first key encrypts, and all keys decrypt. Only one of Set, Add,
// Use and Remove may run at a time; the other methods are safe for concurrent use.
type Keyring struct {
	ring  *memberlist.Keyring
	seals atomic.Pointer[[]*sealKey] // seals has one derived key for each key of ring, in the same order.

	buffers bufferPool
}

// NewKeyring returns a Keyring that encrypts with keys[0]. keys must not be empty.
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

// Add installs a copy of a key for decryption.
func (k *Keyring) Add(key []byte) error {
	return errors.Join(k.ring.AddKey(bytes.Clone(key)), k.derive())
}

// Use makes an installed key the primary key, which encrypts.
func (k *Keyring) Use(key []byte) error { return errors.Join(k.ring.UseKey(key), k.derive()) }

// Remove uninstalls a key. The primary key cannot be removed.
func (k *Keyring) Remove(key []byte) error {
	// memberlist's RemoveKey modifies the slice that a concurrent decryption may be reading. UseKey
	// first replaces that slice with a copy.
	if err := k.ring.UseKey(k.ring.GetPrimaryKey()); err != nil {
		return err
	}
	return errors.Join(k.ring.RemoveKey(bytes.Clone(key)), k.derive())
}

// Set replaces all keys. A key that is in both the old and the new set keeps decrypting throughout
// the change.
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

// derive recomputes the keys of the outer encryption layer from memberlist's keys.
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
