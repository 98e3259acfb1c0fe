package advisor_test

import (
	"testing"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/node"
)

func TestMain(m *testing.M) {
	advisor.Validate = func(maps []node.MapConfig) error {
		config := node.Config{Node: "a", Cluster: "c", Maps: maps}
		return config.Validate()
	}
	m.Run()
}
