// Package agent is the daemon around one node.Node: its log, HTTP listeners, capabilities, systemd
// notifications, reload on SIGHUP and --on-event program. It also performs the dry run of --check.
// The package decides nothing about replication.
//
// Start at Run in agent.go, which starts these parts in order. The tests that run whole agents
// as processes are in cmd/mapgossip.
//
// HAZARD: Run handles signals, drops the capabilities of all threads, and exits if the node hangs.
// A program that does other work in the same process must use package node instead.
package agent
