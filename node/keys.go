package node

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// MemberKeys is what one member answered about the keys that members encrypt with. The JSON
// names are a contract.
type MemberKeys struct {
	Node  string   `json:"node"`
	Self  bool     `json:"self"`
	Error string   `json:"error"` // why the member did not do it, or did not answer
	Keys  []string `json:"keys"`  // fingerprints; the first key encrypts
	Kept  bool     `json:"kept"`  // the keys are in the member's keyring file, so a restart keeps them
}

// To change the key without an interruption, call InstallKey with the new key, then UseKey,
// then RemoveKey with the old one. These methods ask living members only. A member that is
// absent during the change cannot join until its keyring has the new key.

// Keys asks all living members for the fingerprints of their keys. This member comes first,
// then the others by node ID. A member that does not answer within 3 s has an Error.
//
// Keys returns an error if there is no keyring, or the cause of the end of ctx.
func (n *Node) Keys(ctx context.Context) ([]MemberKeys, error) {
	if err := n.cluster.Encrypted(); err != nil {
		return nil, fmt.Errorf("list keys: %w", err)
	}
	return n.memberKeys(ctx, n.cluster.Keys, func() []gossip.Answer[gossip.KeyState] { return n.cluster.AllKeys(ctx) })
}

// OwnKeys returns the first item of Keys, without asking any member.
func (n *Node) OwnKeys() MemberKeys {
	own := memberKeys(n.config.Node, n.cluster.Keys(), nil)
	own.Self = true
	return own
}

// InstallKey gives all living members a key (16, 24 or 32 bytes) to decrypt with. It
// returns the same as Keys. A member's Error says why it does not have the key, or could
// not write it to its keyring file. InstallKey undoes nothing then; call it again.
func (n *Node) InstallKey(ctx context.Context, key []byte) ([]MemberKeys, error) {
	if err := n.cluster.Encrypted(); err != nil {
		return nil, fmt.Errorf("install key: %w", err)
	}
	if err := gossip.CheckKey(key); err != nil {
		return nil, fmt.Errorf("install key: %w", err)
	}
	return n.memberKeys(ctx,
		func() gossip.KeyState { return n.cluster.InstallKey(key) },
		func() []gossip.Answer[gossip.KeyState] { return n.cluster.InstallKeyAll(ctx, key) })
}

// UseKey makes all living members encrypt with the key of that fingerprint. If a member
// lacks the key or does not answer, it could no longer decrypt; then UseKey changes nothing
// and returns an error. Otherwise it returns the same as InstallKey.
func (n *Node) UseKey(ctx context.Context, fingerprint string) ([]MemberKeys, error) {
	fingerprint = strings.ToLower(fingerprint)
	if err := n.keysAllow(ctx, "use", fingerprint, "lack it: install it first", func(m MemberKeys) bool {
		return !slices.Contains(m.Keys, fingerprint)
	}); err != nil {
		return nil, err
	}
	return n.memberKeys(ctx,
		func() gossip.KeyState { return n.cluster.UseKey(fingerprint) },
		func() []gossip.Answer[gossip.KeyState] { return n.cluster.UseKeyAll(ctx, fingerprint) })
}

// RemoveKey removes the key of that fingerprint from all living members. If a member
// encrypts with it or does not answer, RemoveKey changes nothing and returns an error.
// Otherwise it returns the same as InstallKey.
func (n *Node) RemoveKey(ctx context.Context, fingerprint string) ([]MemberKeys, error) {
	fingerprint = strings.ToLower(fingerprint)
	known := false
	if err := n.keysAllow(ctx, "remove", fingerprint, "encrypt with it: use another key first", func(m MemberKeys) bool {
		known = known || slices.Contains(m.Keys, fingerprint)
		return len(m.Keys) > 0 && m.Keys[0] == fingerprint
	}); err != nil {
		return nil, err
	}
	if !known {
		return nil, fmt.Errorf("remove key %q: no living member has it; list the keys to see which there are", fingerprint)
	}
	return n.memberKeys(ctx,
		func() gossip.KeyState { return n.cluster.RemoveKey(fingerprint) },
		func() []gossip.Answer[gossip.KeyState] { return n.cluster.RemoveKeyAll(ctx, fingerprint) })
}

// keysAllow asks all living members for their keys. It returns an error that names the
// members for which against is true, and those that did not answer.
func (n *Node) keysAllow(ctx context.Context, verb, fingerprint, why string, against func(MemberKeys) bool) error {
	if err := n.cluster.Encrypted(); err != nil {
		return fmt.Errorf("%s key %q: %w", verb, fingerprint, err)
	}
	members, err := n.Keys(ctx)
	if err != nil {
		return err
	}
	var faults []string
	var named []string
	for _, m := range members {
		switch {
		case m.Error != "":
			faults = append(faults, fmt.Sprintf("member %s did not report its keys (%s): repair or stop it, and try again", m.Node, m.Error))
		case against(m):
			named = append(named, m.Node)
		}
	}
	if len(named) > 0 {
		faults = slices.Insert(faults, 0, fmt.Sprintf("members %s %s", phrase.List(named, ", "), why))
	}
	if len(faults) > 0 {
		return fmt.Errorf("%s key %q: %s", verb, fingerprint, phrase.List(faults, "; "))
	}
	return nil
}

// memberKeys calls own and others at the same time and joins their answers.
func (n *Node) memberKeys(ctx context.Context, own func() gossip.KeyState, others func() []gossip.Answer[gossip.KeyState]) ([]MemberKeys, error) {
	answers := make(chan []gossip.Answer[gossip.KeyState], 1)
	go func() { answers <- others() }()
	all := []MemberKeys{memberKeys(n.config.Node, own(), nil)}
	all[0].Self = true
	for _, a := range <-answers {
		all = append(all, memberKeys(a.Node, a.Value, a.Err))
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return all, nil
}

func memberKeys(node string, s gossip.KeyState, err error) MemberKeys {
	m := MemberKeys{Node: node, Error: s.Problem, Keys: append([]string{}, s.Keys...), Kept: s.Kept}
	if err != nil {
		m.Error = err.Error()
	}
	return m
}
