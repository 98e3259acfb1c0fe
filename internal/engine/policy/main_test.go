package policy_test

import (
	"testing"

	"github.com/mapgossip/mapgossip/test/seed"
)

func TestMain(m *testing.M) {
	seed.Rapid()
	m.Run()
}
