// Package lifetime keeps a connection alive on all hosts while it has packets, and lets it end
// everywhere afterwards.
//
// The difficulty is that the packets of a connection pass one host. On every other host the
// connection looks idle, and the program's cleanup wants to delete it. The rules for a single key
// are in package reconcile, in the files conn_*.go. This package adds what needs several maps, the
// kernel or the cluster. Start reading at New.
//
// # The life of a connection
//
// A client opens a connection through the NAT on host A. Host B is the standby. The options are
// idle-timeout and keeps.
//
// The first packet. The program inserts two elements: a session, and a reverse mapping from the
// translated port. Each becomes an entry with a version of A, which makes A the connection's owner.
// B's agent writes copies of both elements.
//
// Further packets. Packets change only the session, for example its time of the last packet. The
// agent on A sees that activity in a scan, and refreshes the entry with a new version now and then
// (conn.Conns.Age). Nothing shows that the reverse mapping is in use. So a line of the option
// keeps links the two maps: the session is the parent, and the reverse mapping is its dependent. A
// dependent has its parent's owner, and lives while any parent does (links.go). If the option
// "only" excludes a dependent, it is still replicated while a replicated parent refers to it
// (subsets.go). If programs count the parents in the dependent, the agent corrects that count on
// each host (references.go).
//
// The standby's cleanup. B's program deletes the copies, because they look idle. Only the owner's
// deletes count, so B's agent writes the copies again. If a bpf_timer does the cleanup, the agent
// stops the timer of each copy instead (timers.go, implied_timers.go).
//
// A failover. The packets reach B, and change the session there. B's agent sees the activity, and
// publishes a version of its own. B is now the owner of both elements, and their timers run on B.
//
// The connection then ends in one of these ways:
//
//   - The owner's program deletes it. The other agents do a last lookup before they delete their
//     copies, and spare a connection whose packets have just moved to their host. A dependent waits
//     until its parents are decided. If a new connection has begun to share the dependent
//     meanwhile, the agent restores it (shared_dependents.go).
//   - A timer that the agent has started deletes the parent. That timer does not run the program's
//     callback, so the agent deletes the dependents itself, once it has checked that no other
//     parent needs them (implied_expiry.go). Such deletes are called implied expiry, because the
//     option idle-timeout implies them.
//   - The owner is gone: it has left, was removed or is forgotten (owners.go). The cleanup of any
//     host then counts, and that host's agent makes a delete by proxy, in the owner's name. An
//     owner that returns and still has the element refuses that delete.
//   - The owner is absent for the idle timeout, and no other host sees activity. The agent deletes
//     the connection in the owner's name.
//   - The option expire is set, and no member has refreshed the entry for that long. Each member
//     deletes the entry by itself, unless the map seems to hold connections whose activity does not
//     show (activity.go).
//   - The connection's own deadline passes, and the program's collector deletes it. The agent does
//     not restore an expired connection, not even after a reboot (deadlines.go).
//   - An LRU map evicts an element. With evict=local, the entry stays until it is among the oldest,
//     see package lru.
//
// A connection can be older than the agents. Its elements are then pre-existing, and several hosts
// may have different ones for a key. The agents watch which host carries traffic, and keep stale
// connections out of its maps (preexisting.go).
//
// docs/guarantees.md states what is promised, and under which premises.
//
// HAZARD: a program inserts a key just before a takeover writes that key, and the agent has not
// seen the insert. The takeover can overwrite it, so the connection changes its server after its
// first packet.
//
// HAZARD: a handover is undone after the address had moved. If the new host is absent, or packets
// change only timers, the connections that timed out on the old host meanwhile are lost.
//
// HAZARD: during a handover, the old host flushes its maps, and a late connection there changes a
// dependent that several connections share. Unless a scan has seen the dependent shared, the change
// looks like a reused port, and ends the earlier connections that show no packet on the new host.
//
// HAZARD: with expire, an agent returns without state after more than that time. It can delete
// elements that show no recent use, and bring back connections that have ended.
//
// HAZARD: a connection ends on its new host before that host has changed or refreshed it. The
// connection then stays on the other hosts until it expires.
//
// HAZARD: the owner returns under another node ID. Its idle connections belong to the old ID until
// they are used, so implied expiry and the cleanups of other hosts can delete them.
package lifetime
