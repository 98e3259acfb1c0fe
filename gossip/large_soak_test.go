//go:build e2e

package gossip

import "testing"

func TestCostAmongThousandMembers(t *testing.T) { compareCosts(t, 100, 1000) }
