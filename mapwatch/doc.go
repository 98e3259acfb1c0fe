// Package mapwatch owns the kernel: it makes every bpf(2) call. It opens eBPF
// maps, reads and writes them, and captures what other programs write to them.
// It knows nothing of replication.
//
// Programs outside this module can rely only on what docs/embedding.md offers. Everything else
// here may change with any release.
//
// A [Kernel] opens a [Map] and starts a [Watch]. Three words name the
// directions: capture is from the kernel to us (Watch), apply is from us to the
// kernel (Map.Apply), and a scan reads a whole map (Map.Scan). What we apply is
// never captured.
//
// Start reading in mapwatch.go and change.go: the contracts. [Host] is the kernel
// of this machine; package fake has one in memory; package conformance tests
// that both keep the contracts.
//
// Package bpfmap declares the plain data, such as [Shape] and [Change]. Package internal/capture
// has the hooks, and explains how a write becomes a Change.
//
// # Which maps
//
// BPF_MAP_TYPE_HASH (preallocated or not), LRU_HASH, ARRAY, LPM_TRIE,
// PERCPU_HASH, LRU_PERCPU_HASH and PERCPU_ARRAY, with all key and value sizes
// that the kernel allows. See TypeHash and the constants after it for what a key
// is. Open refuses other types and says why: their values are pointers or
// descriptors, which mean nothing on another host.
//
// # Requirements
//
// Scans need Linux 5.6 (batch lookup), except scans of tries. Hooks need Linux
// 5.10. Tries need a kernel with the fix of trie_get_next_key: 6.13, or a
// stable release of 2025; Open refuses them on other kernels.
//
// From Linux 6.18 on, only scans find the changes of tries. The kernel builds
// tries without hook points, to prevent deadlocks (CFLAGS_REMOVE_lpm_trie.o in
// kernel/bpf/Makefile), and offers no callee or tracepoint to hook instead.
//
// To open a pin, a process needs the right to read and write the file, and
// CAP_BPF where the kernel asks for it. To open a map without a pin, it needs
// CAP_SYS_ADMIN. Hooks need CAP_BPF and CAP_PERFMON; before Linux 5.12 also
// CAP_SYSLOG (or a file that has what it is for, see internal/capture/ksym.go), and
// CAP_SYS_RESOURCE if RLIMIT_MEMLOCK is low. A pinned capture
// (Options.Pins) needs a writable directory on a BPF file system.
//
// So does a Tally: it pins its notes in the directory mapgossip of the file
// system that has the map's pin (/sys/fs/bpf for other targets). They outlast
// the process. A Host that has opened a Tally there removes them when their
// map is gone: see tally_sweep.go.
//
// Apply moves its thread between CPUs for an LRU map with BPF_F_NO_COMMON_LRU, which takes
// sched_setaffinity(2), and CAP_PERFMON to find the lists with free elements: see lru_spread.go.
//
// InsertSearcher, MemoryScanner and Uses read the kernel's memory. That takes Linux 5.10 with BTF, and CAP_PERFMON.
//
// # Hazards
//
// HAZARD: a call of a Scan returns only with enough elements, or at the end of the map. So one call walks an empty hash map, in 5 ms
// for each million of max_entries. During any such call, its CPU runs no kprobe or tracepoint programs (bpf_prog_active).
//
// HAZARD: records get lost (Counts), and some writes call no function that can
// be hooked: stores through a looked-up pointer, atomic adds,
// bpf_for_each_map_elem. Only a scan finds these changes, so each Watch needs
// one now and then.
//
// HAZARD: the kernel stops calling the hooks, without a word (the sysctl
// kernel.ftrace_enabled=0, Linux 6.1 to 6.18). Watch.Stale notices.
//
// HAZARD: a program is attached to a hooked function, or detached, while a writer
// stands still in a call of it. The kernel then runs no hook after that call, and
// counts no miss (bpf_tramp_image_put in kernel/bpf/trampoline.c). Only a scan
// finds the change.
//
// HAZARD: records of one key from different CPUs can arrive in another order
// than the writes happened. The last record may not be what the map holds, so
// look the key up.
//
// HAZARD: Map.Lookup takes no lock, unlike Map.Scan. If the key is overwritten
// at the same time, it can return bytes of another key's value, because
// preallocated maps reuse elements at once.
//
// HAZARD: a program changes a value in place, as each write to an array does.
// Lookup and Scan can then return a value that is half old and half new, unless
// the program holds the value's bpf_spin_lock, which they take as well
// (BPF_F_LOCK).
//
// HAZARD: an open map stays alive although its owner has pinned another one in
// its place. No program then reads what we apply, so call Map.Current now and
// then (and see Host.Open about name: targets).
//
// HAZARD: a value contains a bpf_spin_lock, bpf_timer, kptr or another field of
// the kernel. Lookup and Scan return zeros for these fields, Apply does not
// write them, and hooks report Touched instead of the raw bytes.
//
// HAZARD: a timer or kptr belongs to the element, not to the key. An Apply that
// deletes the element, or overwrites it without Op.Keep, cancels the timer and
// releases the kptr, like any bpf_map_update_elem, and the program must set them
// again. If the value also has a bpf_spin_lock, an overwrite is made in place
// (BPF_F_LOCK), and a hash map keeps the timer running.
//
// HAZARD: an LPM trie is full. Kernels before 6.13 and its stable relatives
// then refuse even overwrites (seen on 5.10): Op.Err wraps ErrFull for a key
// that the trie has.
//
// HAZARD: an LRU hash map has room for fewer than max_entries elements, because
// each CPU keeps some in reserve, and an overwrite needs room as well. Each
// Apply can evict an element that is in use on this host.
//
// HAZARD: the hooks recognise our own writes by the thread that is in Map.Apply
// (capture.Writer), which must therefore not send a packet or run a program that calls
// a map's functions. (The one of bpf/inplace.bpf.c only looks up.) If a foreign
// fentry or fexit program writes a watched map from inside our apply, the write
// counts as ours until the next scan.
//
// HAZARD: a pinned capture (Options.Pins) outlives our process, and the kernel
// may give the process's ID to another one. The programs therefore also compare
// its start time, and Watch.Close makes them forget the process.
//
// HAZARD: a pinned capture knows maps by ID and does not keep them alive. The
// kernel reuses an ID only after 2^31 other maps.
//
// HAZARD: the ring of a pinned capture is full. Later records are counted and
// answered by a rescan, which finds the content but not the time of the
// changes.
//
// HAZARD: an agent with a pinned capture is killed. The next Watch asks for a
// rescan of every map, because records that were read from the ring may not
// have been handled.
//
// HAZARD: a preemptible kernel attaches or detaches a hook only after each
// preempted task has run. With many more busy processes than CPUs, a Watch can
// take minutes to start, and hooks can slow writes down for minutes after
// Watch.Close or SIGKILL.
//
// HAZARD: before Linux 6.5, or if this process may write neither to
// /sys/fs/bpf/mapgossip nor to /sys/fs/bpf, a process without Options.Pins ends
// only when the kernel has detached the hooks. Watch.Close waits at most two
// seconds for that.
//
// HAZARD: many kernels before Linux 6.9 deadlock if a container ends while a
// process in it detaches hooks, with or without Options.Pins. In a container
// where that can happen, or that cannot be judged, ModeAuto scans, and a scan
// leaves pinned hooks attached if this process would have to detach them.
// ModeFexit and ModeFentry attach hooks despite the risk, and warn in Host.Log.
//
// HAZARD: Change.Source says what the CPU was doing, not who wrote, and for an
// interrupt PID and Comm name the interrupted process. Show these fields to
// people, and decide nothing by them.
//
// HAZARD: PREEMPT_RT keeps the softirq depth outside the preempt count. It was
// not measured whether a write in a softirq that interrupts Map.Apply is
// recognised there.
package mapwatch
