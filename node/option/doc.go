// Package option defines which maps a member replicates, and how. Start at [MapConfig] and
// [MapOptions]. [HostFacts] has what the option Fields needs to know of a host.
//
// Packages mapgossip and node have aliases of these types, so a program need not import this package.
package option
