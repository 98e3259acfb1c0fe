// Package chaos tells stories of clusters to which everything happens: members come, go,
// crash, stand still and part, clocks drift, disks fail and records are lost. All of it is
// virtual time over the real code, with kernels, disks and a network that are fakes.
//
// A story is drawn from a seed (draw_test.go), told step by step (run_test.go), and judged
// against what every program wrote (history_test.go). make chaos tells many; a story that
// once went wrong is a file in testdata. Planted bugs (plants_test.go) show that the stories
// can fail: each bug names a story that catches it, and the rule that the story then breaks.
//
// In stories of a second kind, an autoscaler replaces hosts, and nobody runs a command
// (autoscaler_test.go). They have the same transcripts and plants.
//
// In stories of a third kind, hosts run twins of a NAT, a firewall or a balancer, and the agents
// have a configuration with mistakes (twin_test.go). The same twin without agents is the oracle.
// Each known way to lose or leak a connection is a transcript in testdata/limits.
//
// In stories of returns, hosts with complete state come back after long absences, loaders fill
// maps, reloads drop them, and entries arrive late. A key whose writes can be ordered must end
// with the newest one (returns_test.go).
//
// # What a seed repeats
//
// A seed repeats the story: the cluster, its configuration, and each fault and write with
// its virtual time. A seed also fixes the random numbers that the network and each agent get,
// and so the IDs with which the members start.
//
// In an ordinary build, a seed does not repeat the run. The Go runtime picks the order of goroutines,
// timers, select cases and map iteration, so a story that failed can pass the next time. make replay
// and the soak take these orders from a second seed, the schedule (exact_test.go).
package chaos
