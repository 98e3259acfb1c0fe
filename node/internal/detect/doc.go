// Package detect finds the changes of kernel maps that no kernel hook reports.
//
// Kernel hooks miss stores through a pointer and atomic adds, a full ring loses records, and some
// hosts have no hooks at all. A Scanner therefore reads kernel maps in four ways:
//
//	reader       file            when                           finds
//	change scan  change_scan.go  about each second              what has changed since its last read
//	full scan    scan.go         now and then, after a loss     every difference from the store
//	quick scan   quick_scans.go  without hooks, during inserts  new keys
//	reread       rereads.go      soon after an insert           the first changes of a connection
//
// A regular scan is the read that each map gets at its interval, after lost records, and for a
// Request. The rules for connections rely on it to see every use. It is a change scan unless the map
// needs a full scan. Where regular scans are more than a second apart, as with hooks, extra change
// scans run between them, as often as their cost allows. In a large map, they also run during a
// regular full scan. plan.go has these decisions. The regular scans of a large trie rest while the
// kernel's count of its elements shows no change (trie_rest.go).
//
// A record is a kernel hook's report of one change. A call of BPF_MAP_LOOKUP_AND_DELETE_BATCH
// leaves a record that names no keys. It sets Map.Drained, and the next regular scan is then a full
// scan, which finds the deleted keys.
//
// A reader decides nothing. It passes what it has read to the map's reconcile.Map, and to the
// features that have subscribed to scans. Change scans and full scans also feed the map's counters
// (counters.go, count_turns.go). A key that differs from its entry is unsettled until the reconcile.Map has had it
// looked up again. A crash loses the changes that no reader has noticed yet: delays.go measures that
// delay, and lateness.go reports scans that come too late. A reader reads a map in chunks, and may
// rest (pause) between them.
//
// All readers but the rereads run in the background, under a feature.Lease. They share one budget
// of CPU time (budget.go), and reach it and the event loop through a reading (reading.go). Quick
// scans and rereads never wait for another reader. Times of type int64 are nanoseconds on the boot
// clock. Start reading at Scanner.StartDue.
package detect
