// Package host knows what differs between hosts in the keys and values of maps: the time of boot,
// the jiffies counter, and the indexes of network interfaces. Package schema translates fields by
// these facts.
//
// Read measures the facts. A View keeps them as an immutable schema.Host, which any goroutine gets
// without a lock. Start reading at View.
//
// A change that alters the meaning of bytes in kernel maps takes effect only when the event loop
// requests it: View.FollowClocks for a clock jump, View.TakeMoved for an interface with a new
// index. The loop corrects the maps in the same iteration. View.Save and View.Resume carry the
// facts over a restart of the agent, so that the elements that it wrote keep their meaning.
//
// HAZARD: the clocks jump more than MaxEarlier times before all elements are corrected, and the agent
// restarts. Elements with the oldest times then count as changed by a program.
package host
