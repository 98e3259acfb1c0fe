// Package hosts is the rig for tests of real agents on several hosts that share this machine's
// kernel. Each [Host] has its own name, network, uptime, boot ID, BPF file system and disk.
//
//	lan := hosts.NewLAN(t)
//	a, b := lan.Add("a"), lan.Add("b")
//	for _, h := range []*hosts.Host{a, b} {
//		h.NewMap("flows", 1024)
//		h.Configure("maps: [{target: " + h.Pins + "/flows}]")
//		h.Start()
//	}
//	b.WaitInSync(2)
//
// For another topology, connect hosts of [New] by [Network.Cable]. The hosts reach only each other,
// and end with the test. They need root. Package agenttest runs their agents, and package lab has
// hosts with kernels of their own. Start reading in host.go.
//
// HAZARD: BPF programs read the kernel's clock, which lacks a host's uptime. A test must add
// [Host.Uptime] in its programs.
package hosts
