// Command mapgossip keeps eBPF maps the same on any number of hosts.
//
// "mapgossip agent" is the daemon, one a host, which is in internal/agent. The other commands ask
// a running agent, through package api, and print its answer. "mapgossip help" and
// "mapgossip COMMAND --help" are the manual.
//
// The package turns signals into the end of a context, errors into exit codes, and answers into
// tables. It decides nothing about replication. Start in commands.go, which lists the commands.
// Each command is in the file of its name, with its flags; the agent's flags are in internal/agent/config.
//
// # Exit codes
//
// 0 stopped as asked, 1 failed while running, 2 usage or configuration, 3 this kernel or
// these privileges can't do it. See exitCode.
//
// HAZARD: members, maps and status measure ages with the agent's clock, from the Date of its
// answer. They are off by up to a second.
package main
