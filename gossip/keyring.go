package gossip

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/internal/sched/stall"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// Other members cannot install a key where maxInstalled are: each may be tried on each
// packet. A keyring file may have more.
const maxInstalled = 16

// saveWait limits the wait for the keyring file, so that the member that asked still gets an answer.
const saveWait = wire.AskTimeout - 500*time.Millisecond

var errSaveStalled = errors.New("the keys are in force, but writing the keyring file has stalled: check its disk")

var errNoKeyring = errors.New("encryption is off, and cannot be turned on at run time; restart all members with a keyring")

// keyring changes the keys of this member, and keeps them in a file. Safe for concurrent use.
type keyring struct {
	ring *swim.Keyring
	keep func(keys [][]byte) error // Config.KeepKeyring
	file stall.Gate                // runs save

	mu   sync.Mutex // is held while the ring changes, but never during keep: a reload locks it on the event loop
	kept bool       // the file has the keys
}

// Fingerprint names a key without revealing it: 16 hexadecimal digits.
func Fingerprint(key []byte) string {
	sum := sha256.Sum256(append([]byte("mapgossip key"), key...))
	return hex.EncodeToString(sum[:wire.FingerprintBytes])
}

// Encrypted is nil if this member has a keyring, else an error that says what to do.
func (c *Cluster) Encrypted() error {
	if c.queries.keyring == nil {
		return errNoKeyring
	}
	return nil
}

// SetKeyring replaces the keys: the first encrypts from now on, all decrypt.
// To change keys without an interruption, give all members the old and the new
// one, old first; then new first; then the new one alone. An error changes
// nothing. A cluster opened without keys cannot begin to encrypt, nor one with
// keys end it: members that do and members that do not refuse each other.
func (c *Cluster) SetKeyring(keys [][]byte) error {
	if c.queries.keyring == nil {
		return errors.New("set keyring: encryption is off; restart all members with a keyring")
	}
	if len(keys) == 0 {
		return errors.New("set keyring: no key given; encryption ends only by a restart of all members")
	}
	for i, key := range keys {
		if err := CheckKey(key); err != nil {
			return fmt.Errorf("set keyring: key %d: %w", i+1, err)
		}
	}
	if err := c.queries.keyring.set(keys); err != nil {
		return fmt.Errorf("set keyring: %w", err)
	}
	return nil
}

func (k *keyring) set(keys [][]byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := k.ring.Set(keys); err != nil {
		return err
	}
	k.kept = k.keep != nil // they come from there
	return nil
}

// Keys returns the keys of this member.
func (c *Cluster) Keys() KeyState { return c.queries.changeKeys(c.cfg.Node, wire.AskKeys, nil) }

// AllKeys asks the other living members for their keys, 32 at a time. The
// answers are sorted by node ID.
func (c *Cluster) AllKeys(ctx context.Context) []Answer[KeyState] {
	return askAll(ctx, c.queries, wire.AskKeys, nil, wire.DecodeKeyState)
}

// InstallKey gives this member a key of 16, 24 or 32 bytes to decrypt with, UseKey makes
// it encrypt with one that it has, and RemoveKey removes one with which it does not
// encrypt. If nothing is left to change, the keys are only kept once more.
func (c *Cluster) InstallKey(key []byte) KeyState {
	return c.queries.changeKeys(c.cfg.Node, wire.AskInstallKey, key)
}

// UseKey: see InstallKey.
func (c *Cluster) UseKey(fingerprint string) KeyState {
	return c.queries.changeKeys(c.cfg.Node, wire.AskUseKey, []byte(fingerprint))
}

// RemoveKey: see InstallKey.
func (c *Cluster) RemoveKey(fingerprint string) KeyState {
	return c.queries.changeKeys(c.cfg.Node, wire.AskRemoveKey, []byte(fingerprint))
}

// InstallKeyAll asks the other living members for what InstallKey does, 32 at a
// time. The key is sent only if the messages between members are encrypted.
func (c *Cluster) InstallKeyAll(ctx context.Context, key []byte) []Answer[KeyState] {
	return c.queries.changeAll(ctx, wire.AskInstallKey, key)
}

// UseKeyAll is UseKey of the others.
func (c *Cluster) UseKeyAll(ctx context.Context, fingerprint string) []Answer[KeyState] {
	return c.queries.changeAll(ctx, wire.AskUseKey, []byte(fingerprint))
}

// RemoveKeyAll is RemoveKey of the others.
func (c *Cluster) RemoveKeyAll(ctx context.Context, fingerprint string) []Answer[KeyState] {
	return c.queries.changeAll(ctx, wire.AskRemoveKey, []byte(fingerprint))
}

func (q *queries) changeAll(ctx context.Context, kind wire.AskKind, what []byte) []Answer[KeyState] {
	if q.keyring == nil {
		return nil
	}
	return askAll(ctx, q, kind, wire.EncodeKeyAsk(what), wire.DecodeKeyState)
}

func (q *queries) replyKeys(by string, kind wire.AskKind, body []byte) ([]byte, error) {
	var what []byte
	if kind != wire.AskKeys {
		var err error
		if what, err = wire.DecodeKeyAsk(body); err != nil {
			return nil, err
		}
	}
	return q.changeKeys(by, kind, what).Encode(), nil
}

// changeKeys does what the member by asks for, and logs it.
func (q *queries) changeKeys(by string, kind wire.AskKind, what []byte) KeyState {
	if q.keyring == nil {
		return KeyState{Problem: errNoKeyring.Error()}
	}
	s := q.keyring.change(kind, what)
	message, fingerprint := "", wire.Readable(string(what))
	switch kind {
	case wire.AskInstallKey:
		message, fingerprint = "a member asked to install a key", Fingerprint(what)
	case wire.AskUseKey:
		message = "a member asked to encrypt with a key"
	case wire.AskRemoveKey:
		message = "a member asked to remove a key"
	default:
		return s
	}
	if s.Problem != "" {
		q.log.Warn(message, "by", by, "key", fingerprint, "error", s.Problem)
	} else {
		q.log.Info(message, "by", by, "key", fingerprint)
	}
	return s
}

// change does what an ask of that kind wants: what is a key or a fingerprint.
func (k *keyring) change(kind wire.AskKind, what []byte) KeyState {
	k.mu.Lock()
	var err error
	switch kind {
	case wire.AskInstallKey:
		err = k.install(what)
	case wire.AskUseKey:
		err = k.use(string(what))
	case wire.AskRemoveKey:
		err = k.remove(string(what))
	}
	changed := kind != wire.AskKeys && err == nil
	k.kept = k.kept && !changed
	k.mu.Unlock()
	if changed && k.keep != nil {
		ctx, cancel := context.WithTimeoutCause(context.Background(), saveWait, errSaveStalled)
		defer cancel()
		err = k.file.Do(ctx, k.save)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	s := KeyState{Kept: k.kept}
	if err != nil {
		s.Problem = err.Error()
	}
	for _, key := range k.ring.Keys() {
		s.Keys = append(s.Keys, Fingerprint(key))
	}
	return s
}

// save writes the keys in force to the file. If they change during a slow write, save writes again.
func (k *keyring) save() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for {
		written := slices.Clone(k.ring.Keys())
		var copies [][]byte
		for _, key := range written {
			copies = append(copies, bytes.Clone(key))
		}
		k.mu.Unlock()
		err := k.keep(copies)
		k.mu.Lock()
		k.kept = err == nil && slices.EqualFunc(written, k.ring.Keys(), bytes.Equal)
		if err != nil || k.kept {
			return err
		}
	}
}

func (k *keyring) install(key []byte) error {
	if err := CheckKey(key); err != nil {
		return fmt.Errorf("install key: %w", err)
	}
	keys := k.ring.Keys()
	known := slices.ContainsFunc(keys, func(o []byte) bool { return bytes.Equal(o, key) })
	if len(keys) >= maxInstalled && !known {
		return fmt.Errorf("install key: the member has %d already; remove those that nobody encrypts with first", len(keys))
	}
	return k.ring.Add(key)
}

func (k *keyring) use(fingerprint string) error {
	for _, key := range k.ring.Keys() {
		if Fingerprint(key) == fingerprint {
			return k.ring.Use(key)
		}
	}
	return fmt.Errorf("use key %s: the member does not have it; install it first", wire.Readable(fingerprint))
}

// remove does nothing about a key that is not there.
func (k *keyring) remove(fingerprint string) error {
	for i, key := range k.ring.Keys() {
		switch {
		case Fingerprint(key) != fingerprint:
		case i == 0:
			return fmt.Errorf("remove key %s: the member encrypts with it; use another one first", fingerprint)
		default:
			return k.ring.Remove(key)
		}
	}
	return nil
}
