// Package advisor proposes a configuration for the maps of a program, and notices when a running
// agent's map needs fields. It only reads: no map is written, and no program is attached.
//
// [Suggest] works in three steps:
//
//  1. A watcher samples the maps within a budget of CPU time (suggest.go, watcher.go).
//  2. Each map is judged on its own: what it is for (sample.Judge), and whether hosts should share
//     it (classify.go). purpose.go has the advice that follows from the purpose.
//  3. The maps are compared with each other, which yields the options keeps and free, and the order
//     of the maps (propose.go).
//
// Steps 2 and 3 use no clock or file. Start reading at propose, which lists the passes. Package
// sample infers what the bytes of a map mean; this package turns those conclusions into options.
//
// [Summarize] takes the same steps with one read of each map, for the list of a host's maps.
//
// An agent holds a map back while [Prove] finds bytes for which [Hold] finds no field (proof.go,
// choice.go). A late pass of propose applies both to each proposal (declare.go).
//
// The agent accepts every proposed configuration. Whatever the advisor cannot decide becomes a question
// for the user, which names the observation that would answer it. [Findings] lists the questions.
//
// In a running agent, a [Monitor] samples the first scans of each map (monitor.go), and this host's
// later changes (changes.go). Packages audit and rehearsal use its [Sampler] to compare the
// configuration with the programs. All of them get a map's purpose from sample.Judge, and their
// advice from [PurposeFinding].
//
// HAZARD: a proposal reflects only the traffic that passed while the maps were sampled. A map that
// stayed empty gets its options from the programs' code or from a similar map (twin.go), so those
// options can be incomplete.
package advisor
