package wire

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// Cluster is what a member tells of the cluster that it belongs to.
type Cluster struct {
	ID    string // ClusterIDBytes long, hexadecimal; empty: the member is of a released version that knows none
	Stage Stage
	// Members is 0. Release 7e80a18 tells a hash of the members here while its cluster is Forming.
	Members uint16
}

// Stage says how far a member has come. It only rises.
type Stage uint8

const (
	Seeking Stage = iota // it never had company, and looks for its seeds
	Alone                // it never had company, and has no other seed than itself or is about to join
	Forming              // as Formed; only release 7e80a18 tells it, until all members have reached their seeds
	Formed               // it has had company
	stages
)

// ClusterIDBytes is the length of a Cluster.ID.
const ClusterIDBytes = 16

// clusterBytes is the length of a Cluster in Meta: "+", the ID, ".", the stage, and Members.
const clusterBytes = 1 + ClusterIDBytes + 1 + 1 + 4

// NewClusterID makes a Cluster.ID of the time and of 3 random bytes. IDs sort by their age, in seconds.
// Nearly all IDs of release 7e80a18, which are random, come first.
func NewClusterID(now time.Time, random []byte) string {
	return fmt.Sprintf("ff%08x%x", uint32(now.Unix()), random[:3])
}

// ValidClusterID reports whether text can be a Cluster.ID.
func ValidClusterID(text string) bool {
	return len(text) == ClusterIDBytes && strings.Trim(text, "0123456789abcdef") == ""
}

// Earlier versions accept no more fields in Meta, but any printable version. So the cluster is
// build metadata at the end of the version, which is cut if both are too long.

// addTo returns the version with the cluster at its end.
func (c Cluster) addTo(version string) string {
	if c.ID == "" {
		return version
	}
	for len(version) > MaxVersionBytes-clusterBytes {
		_, last := utf8.DecodeLastRuneInString(version)
		version = version[:len(version)-last]
	}
	return fmt.Sprintf("%s+%s.%d%04x", version, c.ID, c.Stage, c.Members)
}

// cutCluster is the reverse of addTo.
func cutCluster(text string) (version string, c Cluster) {
	at := len(text) - clusterBytes
	if at < 0 || text[at] != '+' {
		return text, Cluster{}
	}
	id, state, _ := strings.Cut(text[at+1:], ".")
	n, err := strconv.ParseUint(state, 16, 20)
	if !ValidClusterID(id) || err != nil || Stage(n>>16) >= stages {
		return text, Cluster{}
	}
	return text[:at], Cluster{ID: id, Stage: Stage(n >> 16), Members: uint16(n)}
}

// Invite asks a member, and so its cluster, to take over the ID of another one. It comes from no
// member. The sender decided by what it saw in To.
type Invite struct {
	From, To Cluster
	Addr     string // of the sender
}

// Encode returns the frame.
func (i Invite) Encode(sender string) []byte {
	w := newFrame(KindInvite, sender, 3, 512)
	w.text(i.From.addTo(""))
	w.text(i.To.addTo(""))
	w.text(i.Addr)
	return w.finish()
}

func decodeInvite(r *reader) Invite {
	cluster := func() Cluster {
		_, c := cutCluster(r.text(clusterBytes))
		if r.err == nil && c.ID == "" {
			r.fail("no cluster")
		}
		return c
	}
	return Invite{From: cluster(), To: cluster(), Addr: r.text(maxAddrBytes)}
}

const maxAddrBytes = 64 // IP:port
