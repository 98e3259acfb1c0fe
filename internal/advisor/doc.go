// Package advisor proposes a configuration for the maps of a program, and notices when a running
// agent's map needs fields. It only reads: no map is written, and no program is attached.
//
// [Suggest] works in three steps:
//
//  1. A watcher samples the maps within a budget of CPU time (suggest.go, watcher.go).
//  2. Each map is classified by itself: state, settings or statistics (classify.go).
//  3. The maps are compared with each other, which yields keeps, free and group (propose.go).
//
// Steps 2 and 3 have no clock or file. Start reading at propose, which lists the passes.
// Package sample draws the conclusions from bytes; this package turns them into options.
//
// The agent accepts every proposed configuration. What cannot be decided becomes a question,
// with the observation that would answer it; [Findings] lists these.
//
// In a running agent, a [Monitor] samples the first scans of each map (monitor.go). Packages audit
// and rehearsal use its [Sampler] to compare the configuration with the programs.
//
// HAZARD: a proposal knows only the traffic that passed while the maps were sampled. A table that
// stayed empty gets its options from the programs' code or from a twin, and these can be incomplete.
package advisor
