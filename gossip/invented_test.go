package gossip

import (
	"fmt"
	"runtime"
	"strings"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/vmihailenco/msgpack/v5"
)

// These are memberlist's message types (memberlist's net.go).
const (
	mlPing = iota
	mlIndirectPing
	mlAck
	mlSuspect
	mlAlive
	mlDead
	mlPushPull
	mlCompound
	mlUser
	mlCompress
	mlEncrypt
	mlNack
	mlCRC
	mlErr
)

// memberMessage encodes a memberlist message of the given type.
func memberMessage(kind byte, body any) []byte {
	b, err := msgpack.Marshal(body)
	if err != nil {
		panic(err)
	}
	return append([]byte{kind}, b...)
}

// aliveMessage encodes memberlist's message that a member is alive.
func aliveMessage(m wire.Meta, addr []byte, port int) []byte {
	return aliveMessageOf(1, m, addr, port)
}

// aliveMessageOf is aliveMessage with an incarnation. It refutes the claims about lower ones.
func aliveMessageOf(incarnation uint32, m wire.Meta, addr []byte, port int) []byte {
	return memberMessage(mlAlive, map[string]any{"Incarnation": incarnation, "Node": m.Name(), "Addr": addr, "Port": port,
		"Meta": m.Encode(), "Vsn": []byte{1, 5, swim.Protocol, wire.Protocol, wire.Protocol, wire.Protocol}})
}

func deadMessage(name string) []byte {
	return memberMessage(mlDead, map[string]any{"Incarnation": uint32(9), "Node": name, "From": name})
}

// invented returns a member that does not exist, and is of no cluster.
func invented(n int) wire.Meta {
	return wire.Meta{Protocol: wire.Protocol, Node: fmt.Sprintf("invented-%07d", n), BootID: fmt.Sprintf("p%07d00000000", n), Start: int64(n), Version: strings.Repeat("v", n%wire.MaxVersionBytes)}
}

// inventedIn is invented for a member that c admits.
func inventedIn(c *Cluster, n int) wire.Meta {
	m := invented(n)
	m.Cluster = wire.Cluster{ID: c.ID(), Stage: wire.Formed}
	return m
}

func liveHeap() float64 {
	runtime.GC()
	runtime.GC() // The second collection frees the contents of each sync.Pool.
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc) / (1 << 20)
}

func label() []byte { return append([]byte{0xf4, byte(len("mapgossip"))}, "mapgossip"...) }
