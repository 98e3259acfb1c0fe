// Package nodetest runs real Nodes for tests: on a simulated network, with fake kernels and disks,
// in virtual time.
//
// A test calls New inside synctest.Test, adds members, writes to their maps, and lets time pass:
//
//	r := nodetest.New(t, 1, nodetest.LAN)
//	a, b := r.Add(), r.Add()
//	a.Write(t, 1, 10)
//	r.Converge(t, time.Minute)
//
// A Member is one running agent. A Host also survives the restarts of its agent. NAT, Tracker,
// Router and Balancer play the programs whose maps the agents share. A helper that only one package
// needs belongs beside that package's tests.
//
// This package imports package node, so a test that uses it must be in an external package, such as
// node_test.
package nodetest
