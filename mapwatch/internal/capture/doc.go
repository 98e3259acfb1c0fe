// Package capture reports the writes that other programs make to eBPF maps. It owns the hooks in
// the kernel, their ring buffer, their self-test and their pins. [Host.Watch] starts a [Watch],
// which implements mapwatch.Watch. A hooked write becomes a Change, or its loss causes a request
// for a rescan. Writes through [Writer] are not reported. Package mapwatch lists the hazards.
//
// # How a write becomes a Change
//
//  1. A system call or BPF program calls a map function of the kernel, such as htab_map_update_elem
//     (hook.go).
//  2. A program of bpf/capture.bpf.c runs. An fexit program runs after the function, and records
//     key and value if the call succeeded. An fentry program runs before an update, and records
//     only the key.
//  3. The program skips unwatched maps and the agent's own writes (writer.go), and submits a record
//     (record.go) to the ring buffer (ring.go).
//  4. One goroutine reads the ring (ring_loop.go), and sends batches (batch.go) to the user of the
//     Watch (watch.go).
//  5. That goroutine advances the watermark, Batch.Upto, once all earlier writes have finished and
//     their records were read (watermark.go, with inflight.go or grace.go).
//
// Start reading in start.go. It chooses a mode that cannot deadlock the kernel (deadlock.go). It
// loads the programs (capture.go) and tests them (selftest.go, silence.go), or takes over the
// programs that an earlier agent pinned (pins.go, ledger.go).
//
// # Terms
//
//   - A capture is one set of loaded programs with their ring. A pinned capture outlives its Watch.
//   - A slot is the index of a watched map. The self-test uses the slot after the last map.
//   - A hook is a kernel function with its primary program. The kernel's recursion guard skips a
//     program that is already running on the same CPU, so most hooks have a backup program, the
//     catcher.
//   - A miss is a call that neither program saw. A drop is a record that did not fit into the ring.
//   - A fence is one attempt to advance the watermark: it waits for the writes that are in progress.
//   - A set is the directory of one pinned capture. Its ledger saves the reader's progress for the
//     next Watch. An orphan is a set that no Watch reads (orphans.go).
package capture
