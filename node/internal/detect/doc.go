// Package detect finds the changes of kernel maps that no kernel hook reports.
//
// Kernel hooks miss stores through a pointer and atomic adds, a full ring loses records, and some hosts have no hooks at all.
// A Scanner therefore reads each kernel map in six ways:
//
//	reader           file            when                            finds
//	full scan        scan.go         each interval, after a loss     every difference, also missing keys
//	unchanged check  unchanged.go    instead of a full scan          that an idle map is still equal to its store
//	use scan         use_scans.go    instead of a full scan          the elements that packets have used
//	poll             poll.go         each second, for some features  changes in place (inplace.go) and counters
//	quick scan       quick_scans.go  without hooks, during inserts   new keys
//	reread           rereads.go      soon after an insert            the first changes of a connection
//
// A reader decides nothing. It passes what it has read to the map's reconcile.Map, which looks each differing key up
// again, and to the features that have subscribed to scans or polls. A crash loses the changes that no reader has noticed
// yet, and delays.go measures that delay. A reader may rest between chunks, to limit its share of a CPU.
//
// All readers but the rereads run in the background, under a feature.Lease. Times of type int64 are nanoseconds on the
// boot clock. Start reading at Scanner.StartDue.
package detect
