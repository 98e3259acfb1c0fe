package detect

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// scanKind is the kind of a running scan, other than an extra one.
type scanKind uint8

const (
	noScan        scanKind = iota
	exclusiveScan          // No extra scan runs beside a change scan, or a full scan without rests.
	restingScan            // Extra scans may run beside a full scan with rests, see Map.overlapsScans.
)

// Map is what the readers know about one replicated map. Only the event loop uses it.
type Map struct {
	*feature.Map

	// Lost means that changes may have gone unnoticed, for example because records of the kernel
	// hooks were lost, a scan has failed, or this host has taken over. A scan is then due as soon
	// as none is running.
	Lost bool
	// Drained means that a process has deleted keys with BPF_MAP_LOOKUP_AND_DELETE_BATCH. The
	// kernel hook reports that call but not its keys, so the next full scan must find them.
	Drained  bool
	LastScan time.Time // LastScan is when the latest regular or extra scan ended.

	running      scanKind // This regular or requested scan is running.
	runningExtra bool     // An extra scan is running.
	wanted       bool     // Scanner.Start was called since the latest regular scan ended.
	recovering   bool     // The running scan makes up for lost records: Lost was set when it began.
	reconfigured bool     // A reload has come since the latest regular scan began.
	requested    *Request // requested is the Request that waits for the next scan, or nil.

	scanBegan   int64 // The latest scan, other than an extra one, began at this time, and may have missed later changes.
	regular     int64 // The latest scan that Scanner.Hurry did not bring forward began at this time.
	fullFrom    int64 // The latest complete full scan began at this time.
	changesFrom int64 // The latest change scan, or else the first scan, began at this time.
	readFrom    int64 // Of the complete scans of any kind, the one that began last began at this time.
	awaited     int64 // A feature waits for a scan that begins after this time, see Scanner.Hurry.

	missedBeat int64 // The latest beat during the running scan came at this time. It is 0 if none came.
	lag        int64 // The latest scan began this many nanoseconds after the beat at which it was due.

	took      int64     // The latest complete scan took this many nanoseconds, including its rests.
	work      workTimes // The latest scans, other than extra ones, took this long without their rests.
	fullWork  workTimes // The latest full scans took this long.
	extraWork workTimes // The latest extra scans took this long. The first one alone is not typical.
	quickWork workTimes // The latest quick scans took this long.
	searches  bool      // Those quick scans searched in the kernel, instead of copying the map.

	account account // Unlike the other fields, account is guarded by the lock of the Scanner's budget.

	// changes remembers the elements as the latest change scan read them. It may be nil.
	changes *hostmap.Changes

	delays delays
	late   lateness
	turns  countTurns
}

// Scanning reports whether a regular or extra scan is running.
func (m *Map) Scanning() bool { return m.running != noScan || m.runningExtra }

// Recovering reports whether a scan has yet to make up for lost records.
func (m *Map) Recovering() bool { return m.Lost || m.recovering }

// Rebind ends the running scans, and forgets what scans have shown. Call it when the Node has
// opened a kernel map for m anew, for example after a loader has replaced the map.
func (m *Map) Rebind() {
	m.EndLeases()
	m.changes = nil
	m.extraWork = workTimes{}
	m.Scans.Count = 0
}

// EndScans ends the running scans. If the kernel map's first scan is among them, that scan will
// begin anew.
func (m *Map) EndScans() {
	m.EndLeases()
	m.changes = nil
	if m.Stage == feature.Importing {
		m.Stage = feature.Bound
	}
}

// noteScanned notes that a scan, other than an extra one, has read the whole map between two boot
// times.
func (m *Map) noteScanned(began, ended int64, work time.Duration) {
	m.Scans.ReadFrom = began
	m.work.Add(work)
	m.notePass(ended)
}

// noteRead notes that a scan that began at a boot time is complete. An extra scan that began later
// may have ended before it.
func (sc *Scanner) noteRead(m *Map, began int64) {
	m.readFrom = max(m.readFrom, began)
	m.State.SetLastRead(sc.host.Wall(m.readFrom))
	m.State.ScansRest = false
}

// notePass notes that a full scan or a change scan has just ended.
func (m *Map) notePass(now int64) {
	m.delays.compared(now)
	m.State.Counters.Scans++
}
