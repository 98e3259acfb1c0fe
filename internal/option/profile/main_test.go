package profile_test

import (
	"testing"

	"github.com/mapgossip/mapgossip/test/nodetest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }
