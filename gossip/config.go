package gossip

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/transport"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// Each of these errors comes wrapped in a sentence that says what failed and what to do
// about it.
var (
	// ErrAddressInUse: another process has the TCP or UDP port of Config.Bind.
	ErrAddressInUse = transport.ErrAddressInUse
	// ErrDuplicateNode: a member with this node ID runs at another address.
	ErrDuplicateNode = errors.New("duplicate node ID")
)

const (
	// DefaultPort is the port of a seed that names none.
	DefaultPort = 7946
	// MaxEntryBytes bounds key plus value of one map.
	MaxEntryBytes = wire.MaxEntryBytes
)

// What members send each other. Package wire encodes it.
type (
	// Map is the shape of one replicated map. It must be the same on all members.
	Map = wire.Map
	// Room is what one member's kernel map can hold.
	Room = wire.Room
	// Copy is what a member holds of one key.
	Copy = wire.Copy
	// KernelValue is what a kernel map holds for a key.
	KernelValue = wire.KernelValue
	// View is a member's view of its maps and of the other members.
	View = wire.View
	// MapView is one map of a View.
	MapView = wire.MapView
	// KeyState is the keys of one member.
	KeyState = wire.KeyState
	// BucketChunk is some entries of one bucket of another member's map.
	BucketChunk = wire.BucketChunk
)

// Transport carries packets and streams between members.
type Transport = memberlist.Transport

// Config of a Cluster. Start from DefaultConfig.
type Config struct {
	// Node is the stable ID of this member, 1 to 255 bytes of printable text,
	// unique in the cluster. Data are keyed by it.
	Node string
	// Cluster is the name that all members share, 1 to 255 bytes. Packets and
	// streams of another cluster are refused. It is not a secret.
	Cluster string
	// Version is that of the software, for the other members to see. At most 64 bytes.
	Version string
	// Zone is where this member runs, such as a data centre, at most 64 bytes. A change goes to one
	// member of each other zone, which passes it on there. Empty is a zone like any other.
	Zone string
	// Bind is the address of the one TCP and the one UDP port. Port 0 takes a
	// free one; Members says which.
	Bind netip.AddrPort
	// Advertise is what other members dial. Zero: Bind, or, if that is unspecified, the address
	// of this host at which they reach it, also after it changed; see Cluster.Address. Port 0:
	// the bound port.
	Advertise netip.AddrPort
	// BindInterface and AdvertiseInterface name a network interface, whose address takes the place
	// of that of Bind or Advertise. The port stays theirs. The member follows the interface's
	// address. While there is none, the member neither listens nor sends, and is not ready.
	BindInterface, AdvertiseInterface string
	// Seeds are HOST[:PORT] of some members. This member joins them, and retries for as
	// long as it runs. Each time it resolves their names again.
	Seeds []string
	// Known are addresses, IP:port, of members of an earlier run, as Cluster.Known
	// returned them. They are retried like those of lost members, until newer ones need
	// the place. The first 256 count. They are no seeds: a member without seeds is ready
	// at once.
	Known []string
	// Identity is what Cluster.Identity returned in an earlier run. It tells this member's
	// cluster from others, whatever they are called. Empty: the member is new, and joins the
	// cluster of its seeds.
	Identity []byte
	// Resumed means that the entries and the kernel maps are those of the run that saved Identity.
	Resumed bool
	// Origin is the least crdt.Report.Origin of the stores of Maps; the present time if there is none.
	Origin int64
	// Keyring holds AES keys of 16, 24 or 32 bytes. The first encrypts, all
	// decrypt. Empty: no encryption.
	Keyring [][]byte
	// KeepKeyring writes the present keys to where Keyring comes from. The first one
	// encrypts. It is called after a member changed the keys, one call at a time, may
	// block, and owns what it gets. Nil: a change lasts until Close.
	KeepKeyring func(keys [][]byte) error
	// NameTaken is called with the address of a member that has started later under this member's
	// node ID. It must not block, and may be nil.
	NameTaken func(addr string)
	// SyncInterval is the time between two rounds of anti-entropy. Each is with one
	// random member.
	SyncInterval time.Duration
	// ForgetAfter is how long a dead member is missed at most.
	ForgetAfter time.Duration
	// Maps are replicated from the start. Their names are unique. Cluster.Add adds more.
	Maps []Map
	// Logger must not be nil.
	Logger *slog.Logger
	// Transport replaces TCP and UDP on Bind. For tests: package simnet.
	Transport Transport
	// Now is the wall clock.
	Now func() time.Time
	// Boot is a clock of this host, in nanoseconds, that cannot be set and that goes on
	// while the host sleeps. Offsets of other members' clocks are measured by it, so that
	// they stay right when this host's wall clock is set. Nil: the wall clock.
	Boot func() int64
	// Random is the source of IDs, of jitter and of the choice of members, but not of memberlist's
	// own choices or of the nonces of encryption. The Cluster owns it. No two runs may get
	// the same numbers. Nil: crypto/rand.
	Random rand.Source

	rejoin time.Duration // for tests: see rejoinEvery; 0: that
}

// DefaultConfig returns a Config that lacks only Node and Maps.
func DefaultConfig() Config {
	return Config{
		Cluster:      "mapgossip",
		Bind:         netip.AddrPortFrom(netip.IPv4Unspecified(), DefaultPort),
		SyncInterval: 10 * time.Second,
		ForgetAfter:  24 * time.Hour,
		Logger:       slog.New(slog.DiscardHandler),
		Now:          time.Now,
	}
}

// Validate reports all faults at once.
func (c Config) Validate() error {
	var faults []error
	fault := func(format string, args ...any) { faults = append(faults, fmt.Errorf(format, args...)) }
	if n := len(c.Node); n == 0 || n > wire.MaxNodeBytes {
		fault("node ID %q: want 1 to %d bytes, have %d", c.Node, wire.MaxNodeBytes, n)
	} else if !wire.Printable(c.Node) {
		fault("node ID %q: only printable text is allowed", c.Node)
	}
	if n := len(c.Cluster); n == 0 || n > memberlist.LabelMaxSize {
		fault("cluster name %q: want 1 to %d bytes, have %d", c.Cluster, memberlist.LabelMaxSize, n)
	}
	if len(c.Version) > wire.MaxVersionBytes {
		fault("version %q: want at most %d bytes", c.Version, wire.MaxVersionBytes)
	} else if !wire.Printable(c.Version) { // every member refuses one whose version is not
		fault("version %q: only printable text is allowed", c.Version)
	}
	if len(c.Zone) > wire.MaxZoneBytes {
		fault("zone %q: want at most %d bytes", c.Zone, wire.MaxZoneBytes)
	} else if !wire.Printable(c.Zone) {
		fault("zone %q: only printable text is allowed", c.Zone)
	}
	if c.Transport == nil && !c.Bind.IsValid() {
		fault("bind address: none given, want IP:PORT")
	}
	faults = append(faults, c.CheckBind(), c.CheckAdvertise(), CheckSeeds(c.Seeds))
	for _, k := range c.Known {
		if _, err := netip.ParseAddrPort(k); err != nil {
			fault("known member %q: want IP:PORT", k)
		}
	}
	for i, k := range c.Keyring {
		if err := CheckKey(k); err != nil {
			fault("key %d of the keyring: %w", i+1, err)
		}
	}
	if c.SyncInterval <= 0 {
		fault("sync interval %v: want more than zero", c.SyncInterval)
	}
	faults = append(faults, validateMaps(c.Maps)...)
	if c.Logger == nil {
		fault("logger: none given")
	}
	if c.Now == nil {
		fault("clock: none given")
	}
	return errors.Join(faults...)
}

func validateMaps(maps []Map) (faults []error) {
	if len(maps) > wire.MaxMaps {
		faults = append(faults, fmt.Errorf("%d maps: at most %d are supported", len(maps), wire.MaxMaps))
	}
	seen := make(map[string]bool, len(maps))
	for _, m := range maps {
		switch {
		case len(m.Name) == 0 || len(m.Name) > wire.MaxMapNameBytes:
			faults = append(faults, fmt.Errorf("map name %q: want 1 to %d bytes", m.Name, wire.MaxMapNameBytes))
		case seen[m.Name]:
			faults = append(faults, fmt.Errorf("map %s: given twice; names are unique", m.Name))
		case len(m.Type) > wire.MaxMapTypeBytes:
			faults = append(faults, fmt.Errorf("map %s: type %q is longer than %d bytes", m.Name, m.Type, wire.MaxMapTypeBytes))
		case len(m.Outline) > wire.MaxOutlineBytes:
			faults = append(faults, fmt.Errorf("map %s: outline of %d bytes: want at most %d", m.Name, len(m.Outline), wire.MaxOutlineBytes))
		case m.KeyBytes < 1 || m.ValueBytes < 0:
			faults = append(faults, fmt.Errorf("map %s: key of %d and value of %d bytes: want at least 1 and 0", m.Name, m.KeyBytes, m.ValueBytes))
		case m.KeyBytes > MaxEntryBytes || m.ValueBytes > MaxEntryBytes || m.KeyBytes+m.ValueBytes > MaxEntryBytes:
			faults = append(faults, fmt.Errorf("map %s: key and value have %d bytes together; at most %d can be replicated", m.Name, m.KeyBytes+m.ValueBytes, MaxEntryBytes))
		}
		seen[m.Name] = true
	}
	return faults
}

// CheckKey returns an error if a key does not have the size of an AES key.
func CheckKey(key []byte) error {
	if n := len(key); n != 16 && n != 24 && n != 32 {
		return fmt.Errorf("it has %d bytes: want 16, 24 or 32", n)
	}
	return nil
}

// CheckSeeds returns an error that names each seed that SplitSeed refuses.
func CheckSeeds(texts []string) error {
	var faults []error
	for _, text := range texts {
		if _, _, err := SplitSeed(text); err != nil {
			faults = append(faults, fmt.Errorf("seed %q: %w", text, err))
		}
	}
	return errors.Join(faults...)
}

// SplitSeed reads HOST, HOST:PORT, IPv6, [IPv6] or [IPv6]:PORT. Without a port it returns DefaultPort.
func SplitSeed(seed string) (host string, port uint16, err error) {
	bare, bracketed := strings.CutPrefix(seed, "[")
	bare, closed := strings.CutSuffix(bare, "]")
	if addr, err := netip.ParseAddr(bare); err == nil && bracketed == closed && (!bracketed || addr.Is6()) {
		return addr.String(), DefaultPort, nil
	}
	host, port = seed, DefaultPort
	if at, digits, err := net.SplitHostPort(seed); err == nil {
		n, err := strconv.ParseUint(digits, 10, 16)
		if err != nil || n == 0 {
			return "", 0, fmt.Errorf("port %q: want a number from 1 to 65535", digits)
		}
		host, port = at, uint16(n)
	}
	if addr, err := netip.ParseAddr(host); err == nil && addr.Is6() {
		return host, port, nil
	}
	if host == "" || !wire.Printable(host) || strings.ContainsAny(host, " /:[]@") {
		return "", 0, errors.New("want HOST or HOST:PORT")
	}
	return host, port, nil
}
