// Package cluster tests package ports in running Nodes. Beside the tests inside that
// package, these tests would make Go compile package node once more.
package cluster

import (
	"testing"

	"github.com/mapgossip/mapgossip/test/nodetest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }
