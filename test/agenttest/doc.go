// Package agenttest is the rig for tests of real agents. It builds, starts, queries, stops and
// kills an agent, and shows the agent's log and goroutines after a failure.
//
//	http := agenttest.FreeAddress(t)
//	command := exec.Command(agenttest.Program(t), "agent", "--map", pin, // a pin below need.BPFFS(t)
//		"--keyring", agenttest.Keyring(t), "--state-dir", t.TempDir(), // never this machine's defaults
//		"--bind", agenttest.FreeAddress(t), "--http", http)
//	a := agenttest.Start(t, agenttest.Config{Name: "a", Command: agenttest.Local(command), HTTP: http})
//	a.WaitReady(t)
//	a.Stop(t)
//
// The caller supplies the command, because the suites have different networks: [Local] runs it on
// this machine, and [InLab] on a host of package lab.
//
// # Hooks
//
// 'make TARGET HOOKS=1' runs a suite with all its agents in one guest, whose kernel allows hooks
// (labrun -suite). There, [Hooks] is true, and an agent that falls back to scans fails its test.
//
// The rig imports nothing of the product, so it also drives the agents of earlier releases, and the
// tests inside any package can use it.
package agenttest
