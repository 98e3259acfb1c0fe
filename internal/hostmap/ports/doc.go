// Package ports keeps a program's port allocator from allocating ports that connections of other
// hosts use. It implements the map option "free".
//
// A program allocates ports in one of two ways:
//
//   - From a pool: a queue, a stack, a hash map or an array of free ports. Whoever inserts an
//     element removes its port from the pool, and whoever deletes the element releases the port.
//     Programs do that for their own elements, and this package does it for the elements that the
//     agent writes. See pool.go, pending.go and rotation.go.
//   - From a port counter, which wraps around at the highest port. This package moves the counter
//     away from ports in use. See counter.go and range.go.
//
// No state outlives the agent, and a pool gets no port that it never had. If the option describes
// the port's bytes wrongly, Allocators.Problem says so, see validation.go.
//
// Start reading at Allocators, which wraps a kernel map. Replica is all that this package knows of
// the Node.
//
// HAZARD: the agent is killed after it has deleted elements and before it has released their ports:
// at most batchSize, plus any that are popped and not yet resolved. These ports are lost until the
// program creates a new pool.
//
// HAZARD: two hosts have allocated one port to different clients, and the program ends one of these
// connections. If no other port is free, it can allocate this port again before the agent has
// removed it. If its CPU then stalls before the insert, for as long as the agent checks, the port
// is free although it is in use.
//
// HAZARD: the agent pops a whole stack to reach a port. For some microseconds, programs then find
// no free port, and a new connection loses its first packet. If the agent is killed meanwhile, the
// ports that it holds are lost.
//
// HAZARD: elements exist when the agent starts, and their ports are missing from the pool. A previous
// agent may have removed them, so the agent releases them later, even if the pool never had them.
//
// HAZARD: two port counters allocate the same port before either host has received the other's
// connection. The counters must be close for that: it can happen with the first connections, and
// repeatedly if they never wrap.
package ports
