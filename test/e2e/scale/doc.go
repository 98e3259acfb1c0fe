// Package scale grows and shrinks a cluster of real agents, all with the same settings:
//
//	go test -tags e2e ./test/e2e/scale  # as root, with iproute2 and nsenter
//
// Each host has a real kernel map, which its agent scans. The seed is a name in a private /etc/hosts.
//
// Package chaos has the autoscaler that tries many orders of events, in virtual time.
package scale
