package finding

import (
	"time"

	"github.com/mapgossip/mapgossip/node/status"
)

// These severities affect only the verdict of a rehearsal, so a status leaves them out.
const (
	// Harmful means that a failover costs connections, at once or later.
	Harmful status.Severity = status.OutOfSync << (iota + 1)
	// Suspect means that a failover may cost connections, and only the user knows. A rehearsal
	// then answers "cannot tell".
	Suspect
)

// These are the codes that only a rehearsal tells apart. A status has status.CodeAudit for them.
const (
	CodeHostKeys         status.Code = "host-keys"         // The keys identify objects of one host, such as inodes.
	CodeMissingTimer     status.Code = "missing-timer"     // The values have a bpf_timer, and the option timer is not set.
	CodeUnanswered       status.Code = "unanswered"        // A member does not report what its maps hold.
	CodeUnnamedAllocator status.Code = "unnamed-allocator" // Programs allocate ports from a map that the option free does not name.
	CodeUnreadable       status.Code = "unreadable"        // The programs cannot be read, so findings may be missing.
	CodeUnwritable       status.Code = "unwritable"        // A map is frozen, or the agent may only read it.
	CodeWrongField       status.Code = "wrong-field"       // A field contradicts what the programs do with its bytes.
)

// A trait says how the board and the views treat the findings of a code.
type trait uint8

const (
	plain trait = 0
	// harmless findings are notices: they are about a choice in the configuration, or about the
	// result of an ordinary operation.
	harmless trait = 1 << iota
	// quiet findings get no log line from the board, because their source logs a line of its own,
	// or because they come and go in ordinary operation.
	quiet
	// waiting findings end by themselves, so they need no advice, unless they have a remedy.
	waiting
	// grave findings are logged as errors.
	grave
	// minor findings come last in the advice, because they do not explain why a member is not ready.
	minor
	// redundancy findings leave some host without a replacement, which no exchange repairs.
	redundancy
)

// codeTraits has each code that a status can have.
var codeTraits = map[status.Code]trait{
	status.CodeAmbiguousWrites:        harmless | minor,
	status.CodeCapabilitiesKept:       minor,
	status.CodeCapabilitiesNotDropped: grave | minor,
	status.CodeConfigFile:             minor,
	status.CodeCounterFell:            harmless | minor,
	status.CodeDuplicateName:          quiet | minor,
	status.CodeEndpointFailed:         grave | minor,
	status.CodeEntriesDropped:         harmless | minor,
	status.CodeEnvironment:            harmless | minor,
	status.CodeEnvironmentMistake:     minor,
	status.CodeEventProgram:           minor,
	status.CodeFight:                  minor,
	status.CodeFileModes:              harmless | minor,
	status.CodeFirstRead:              harmless | minor,
	status.CodeForgottenDeletes:       minor,
	status.CodeKeyringNotApplied:      minor,
	status.CodeHistoryIncomplete:      minor,
	status.CodeKeyringUnusable:        minor,
	status.CodeKeysReleased:           harmless | minor,
	status.CodeLateScans:              harmless | minor,
	status.CodeLoadRefused:            quiet | minor,
	status.CodeMemberCovered:          plain,
	status.CodeMemoryLimit:            minor,
	status.CodeMissedRenewals:         harmless | minor,
	status.CodeOptionConflict:         harmless | minor,
	status.CodePinnedHooks:            minor,
	status.CodeProgramGone:            minor,
	status.CodeProgramReplaced:        harmless | minor,
	status.CodePurge:                  minor,
	status.CodeRenumberingFailed:      grave | minor,
	status.CodeServiceManager:         minor,
	status.CodeTimerIgnored:           harmless | minor,
	status.CodeTombstonesDropped:      minor,
	status.CodeTypesLost:              harmless | minor,
	status.CodeUnchecked:              harmless | minor,
	status.CodeUnknownOperator:        minor,
	status.CodeWatchdog:               minor,

	status.CodeAttaching: quiet | waiting,
	status.CodeNotFilled: quiet | waiting,
	status.CodeNotReady:  quiet | waiting,

	status.CodeCapacityLimited: quiet,
	status.CodeClockDisagrees:  quiet,
	status.CodeClockOff:        plain,
	status.CodeConflict:        quiet,
	status.CodeDeletesWait:     quiet,
	status.CodeElementsHeld:    quiet,
	status.CodeEmptyPattern:    quiet,
	status.CodeEntriesEvicted:  quiet,
	status.CodeEntriesMissing:  quiet,
	status.CodeFutureEntries:   quiet,
	status.CodeHandover:        quiet | minor | redundancy,
	status.CodeHeldBack:        quiet,
	status.CodeLayout:          quiet,
	status.CodeMapAbsent:       quiet,
	status.CodeMapAlone:        quiet,
	status.CodeMapError:        quiet,
	status.CodeMapFull:         plain,
	status.CodeMapMissing:      quiet,
	status.CodeMapUnconfigured: quiet | minor | redundancy,
	status.CodeMemberExpected:  quiet | minor | redundancy,
	status.CodeMemberReplaced:  quiet,
	status.CodeMemberSilent:    quiet,
	status.CodeMemberStopped:   quiet | minor | redundancy,
	status.CodeMemberTooSmall:  quiet,
	status.CodeMissingRow:      plain,
	status.CodeNoActiveHost:    quiet | minor | redundancy,
	status.CodeNoBackup:        quiet | minor | redundancy,
	status.CodeNoExchange:      quiet,
	status.CodeNoSecondHost:    quiet | minor | redundancy,
	status.CodeOptionsDiffer:   harmless | minor,
	status.CodeOutOfSync:       quiet,
	status.CodePath:            quiet,
	status.CodeRolloutHeld:     quiet,
	status.CodeSeveralActive:   quiet | minor | redundancy,
	status.CodeSizesDiffer:     harmless | quiet | minor,
	status.CodeSplit:           quiet,
	status.CodeStaleMap:        quiet,
	status.CodeStateDir:        quiet,
	status.CodeUnconverted:     plain,
	status.CodeUndoneDeletes:   plain,
	status.CodeUnencrypted:     harmless | quiet | minor,
	status.CodeIncomplete:      quiet | harmless | minor,
	status.CodeUnfit:           quiet,

	status.CodeAudit:        harmless,
	status.CodeMissingField: quiet,
	status.CodeQuestion:     harmless | quiet,
	status.CodeUnsharedMap:  harmless,
	status.CodeUnusedMap:    harmless,
}

func has(f status.Finding, t trait) bool { return codeTraits[f.Code]&t != 0 }

// pauseOf returns how long the board ignores further reports of an event. A counter that goes down
// by design does so all day.
func pauseOf(code status.Code) time.Duration {
	if code == status.CodeCounterFell {
		return 24 * time.Hour
	}
	return 0
}
