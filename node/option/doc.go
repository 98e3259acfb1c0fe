// Package option defines which maps a member replicates, and how. Start at [MapConfig] and
// [MapOptions].
//
// Packages mapgossip and node have aliases of these types, so a program need not import this package.
package option
