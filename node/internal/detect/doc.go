// Package detect finds the changes of kernel maps that no kernel hook reports.
//
// Kernel hooks miss stores through a pointer and atomic adds, a full ring loses records, and some
// hosts have no hooks at all. A Scanner therefore reads each kernel map in six ways:
//
//	reader           file            when                            finds
//	full scan        scan.go         each interval, after a loss     every difference, also missing keys
//	unchanged check  unchanged.go    instead of a full scan          that an idle map is still equal to its store
//	use scan         use_scans.go    instead of a full scan          the elements that packets have used
//	poll             poll.go         each second, for some features  changes in place (inplace.go) and counters
//	quick scan       quick_scans.go  without hooks, during inserts   new keys
//	reread           rereads.go      soon after an insert            the first changes of a connection
//
// A regular scan is the read that each map gets periodically, and after lost records. It is a full
// scan, unless one of the two cheaper substitutes suffices: the unchanged check or the use scan.
// The other three readers work between regular scans.
//
// A record is a kernel hook's report of one change. A call of BPF_MAP_LOOKUP_AND_DELETE_BATCH
// leaves a record that names no keys. It sets Map.Drained, and the next regular scan is then a full
// scan, which finds the deleted keys.
//
// A reader decides nothing. It passes what it has read to the map's reconcile.Map, and to the
// features that have subscribed to scans or polls. A key that differs from its entry is unsettled
// until the reconcile.Map has had it looked up again. A crash loses the changes that no reader has
// noticed yet, and delays.go measures that delay. A reader reads a map in chunks, and may rest
// (pause) between them.
//
// All readers but the rereads run in the background, under a feature.Lease. They share one budget
// of CPU time (budget.go), and reach it and the event loop through a reading (reading.go). Quick
// scans and rereads never wait for another reader. Times of type int64 are nanoseconds on the boot
// clock. Start reading at Scanner.StartDue.
package detect
