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
	ID    string // ClusterIDBytes long, hexadecimal; empty in the record of a member that is known only from a Gone
	Stage Stage
}

// Stage says how far a member has come. It only rises.
type Stage uint8

const (
	Seeking Stage = iota // it never had company, and looks for its seeds
	Alone                // it never had company, and has no other seed than itself or is about to join
	Forming              // as Formed; only the state of 0.3.0 has it
	Formed               // it has had company
	stages
)

// ClusterIDBytes is the length of a Cluster.ID.
const ClusterIDBytes = 16

// clusterBytes is the length of a Cluster in Meta: "+", the ID, ".", the stage, and four zeros.
const clusterBytes = 1 + ClusterIDBytes + 1 + 1 + 4

// NewClusterID makes a Cluster.ID of the time and of 3 random bytes. IDs sort by their age, in seconds.
// The IDs of clusters that 0.3.0 began are random, and nearly all of them come first.
func NewClusterID(now time.Time, random []byte) string {
	return fmt.Sprintf("ff%08x%x", uint32(now.Unix()), random[:3])
}

// ValidClusterID reports whether text can be a Cluster.ID.
func ValidClusterID(text string) bool {
	return len(text) == ClusterIDBytes && strings.Trim(text, "0123456789abcdef") == ""
}

// In Meta, the cluster is build metadata at the end of the version, which is cut if both are too long.

// addTo returns the version with the cluster at its end.
func (c Cluster) addTo(version string) string {
	if c.ID == "" {
		return version
	}
	for len(version) > MaxVersionBytes-clusterBytes {
		_, last := utf8.DecodeLastRuneInString(version)
		version = version[:len(version)-last]
	}
	return fmt.Sprintf("%s+%s.%d0000", version, c.ID, c.Stage)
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
	return text[:at], Cluster{ID: id, Stage: Stage(n >> 16)}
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
