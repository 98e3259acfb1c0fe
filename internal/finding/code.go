package finding

import "time"

// Code names the cause of a finding for programs and searches. A released code keeps its meaning.
// docs/reference/findings.md must list each code.
type Code string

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
	// waiting findings are reasons in Status.NotReady.
	waiting
	// grave findings are logged as errors.
	grave
)

// These are the codes of the findings that parts of the agent put on the Board.
const (
	CodeAmbiguousWrites        Code = "ambiguous-writes"
	CodeCapabilitiesKept       Code = "capabilities-kept"
	CodeCapabilitiesNotDropped Code = "capabilities-not-dropped"
	CodeConfigFile             Code = "config-file"
	CodeCounterFell            Code = "counter-fell"
	CodeDuplicateName          Code = "duplicate-name"
	CodeEndpointFailed         Code = "endpoint-failed"
	CodeEntriesDropped         Code = "entries-dropped"
	CodeEnumRenumbered         Code = "enum-renumbered"
	CodeEnvironment            Code = "environment"
	CodeEnvironmentMistake     Code = "environment-mistake"
	CodeEventProgram           Code = "event-program"
	CodeFileModes              Code = "file-modes"
	CodeFirstRead              Code = "first-read"
	CodeForgottenDeletes       Code = "forgotten-deletes"
	CodeKeyringNotApplied      Code = "keyring-not-applied"
	CodeKeyringUnusable        Code = "keyring-unusable"
	CodeKeysReleased           Code = "keys-released"
	CodeLateScans              Code = "late-scans"
	CodeLoadRefused            Code = "load-refused"
	CodeMemoryLimit            Code = "memory-limit"
	CodeMissedRenewals         Code = "missed-renewals"
	CodeOptionConflict         Code = "option-conflict"
	CodePinnedHooks            Code = "pinned-hooks"
	CodeProgramGone            Code = "program-gone"
	CodePurge                  Code = "purge"
	CodeRenumberingFailed      Code = "renumbering-failed"
	CodeServiceManager         Code = "service-manager"
	CodeTimerIgnored           Code = "timer-ignored"
	CodeTombstonesDropped      Code = "tombstones-dropped"
	CodeUnknownOperator        Code = "unknown-operator"
	CodeWatchdog               Code = "watchdog"
)

// These are the codes of the conditions that a member waits for before it is ready.
const (
	CodeAttaching Code = "attaching"
	CodeNotFilled Code = "not-filled"
	CodeNotReady  Code = "not-ready"
)

// These are the codes of the findings that the function Of derives from a status.
const (
	codeCapacityLimited Code = "capacity-limited"
	codeClockDisagrees  Code = "clock-disagrees"
	codeClockOff        Code = "clock-off"
	codeConflict        Code = "conflict"
	codeDeletesWait     Code = "deletes-wait"
	codeElementsHeld    Code = "elements-held"
	codeEmptyPattern    Code = "empty-pattern"
	codeEntriesEvicted  Code = "entries-evicted"
	codeEntriesMissing  Code = "entries-missing"
	codeFutureEntries   Code = "future-entries"
	codeHandover        Code = "handover"
	codeLayout          Code = "layout"
	codeMapAbsent       Code = "map-absent"
	codeMapAlone        Code = "map-alone"
	codeMapError        Code = "map-error"
	codeMapFull         Code = "map-full"
	codeMapMissing      Code = "map-missing"
	codeMapUnconfigured Code = "map-unconfigured"
	codeMemberExpected  Code = "member-expected"
	codeMemberReplaced  Code = "member-replaced"
	codeMemberSilent    Code = "member-silent"
	codeMemberStopped   Code = "member-stopped"
	codeMemberTooSmall  Code = "member-too-small"
	codeMissingRow      Code = "missing-row"
	codeNoActiveHost    Code = "no-active-host"
	codeNoBackup        Code = "no-backup"
	codeNoExchange      Code = "no-exchange"
	codeNoSecondHost    Code = "no-second-host"
	codeOptionsDiffer   Code = "options-differ"
	codeOutOfSync       Code = "out-of-sync"
	codePath            Code = "path"
	codeRolloutHeld     Code = "rollout-held"
	codeSeveralActive   Code = "several-active"
	codeSplit           Code = "split"
	codeStaleMap        Code = "stale-map"
	codeStateDir        Code = "state-dir"
	codeUndoneDeletes   Code = "undone-deletes"
	codeUnencrypted     Code = "unencrypted"
	codeUnfit           Code = "unfit"
)

// These are the codes of the audit's findings, see CodeOf.
const (
	codeAudit        Code = "audit"
	CodeMissingField Code = "missing-field"
	codeQuestion     Code = "question"
	codeUnsharedMap  Code = "unshared-map"
	codeUnusedMap    Code = "unused-map"
)

var codeTraits = map[Code]trait{
	CodeAmbiguousWrites:        harmless,
	CodeCapabilitiesKept:       plain,
	CodeCapabilitiesNotDropped: grave,
	CodeConfigFile:             plain,
	CodeCounterFell:            harmless,
	CodeDuplicateName:          quiet,
	CodeEndpointFailed:         grave,
	CodeEntriesDropped:         harmless,
	CodeEnumRenumbered:         harmless,
	CodeEnvironment:            harmless,
	CodeEnvironmentMistake:     plain,
	CodeEventProgram:           plain,
	CodeFileModes:              harmless,
	CodeFirstRead:              harmless,
	CodeForgottenDeletes:       plain,
	CodeKeyringNotApplied:      plain,
	CodeKeyringUnusable:        plain,
	CodeKeysReleased:           harmless,
	CodeLateScans:              harmless,
	CodeLoadRefused:            quiet,
	CodeMemoryLimit:            plain,
	CodeMissedRenewals:         harmless,
	CodeOptionConflict:         harmless,
	CodePinnedHooks:            plain,
	CodeProgramGone:            plain,
	CodePurge:                  plain,
	CodeRenumberingFailed:      grave,
	CodeServiceManager:         plain,
	CodeTimerIgnored:           harmless,
	CodeTombstonesDropped:      plain,
	CodeUnknownOperator:        plain,
	CodeWatchdog:               plain,

	CodeAttaching: quiet | waiting,
	CodeNotFilled: quiet | waiting,
	CodeNotReady:  quiet | waiting,

	codeCapacityLimited: quiet,
	codeClockDisagrees:  quiet,
	codeClockOff:        plain,
	codeConflict:        quiet,
	codeDeletesWait:     quiet,
	codeElementsHeld:    quiet,
	codeEmptyPattern:    quiet,
	codeEntriesEvicted:  quiet,
	codeEntriesMissing:  quiet,
	codeFutureEntries:   quiet,
	codeHandover:        quiet,
	codeLayout:          quiet,
	codeMapAbsent:       quiet,
	codeMapAlone:        quiet,
	codeMapError:        quiet,
	codeMapFull:         plain,
	codeMapMissing:      quiet,
	codeMapUnconfigured: quiet,
	codeMemberExpected:  quiet,
	codeMemberReplaced:  quiet,
	codeMemberSilent:    quiet,
	codeMemberStopped:   quiet,
	codeMemberTooSmall:  quiet,
	codeMissingRow:      plain,
	codeNoActiveHost:    quiet,
	codeNoBackup:        quiet,
	codeNoExchange:      quiet,
	codeNoSecondHost:    quiet,
	codeOptionsDiffer:   harmless,
	codeOutOfSync:       quiet,
	codePath:            quiet,
	codeRolloutHeld:     quiet,
	codeSeveralActive:   quiet,
	codeSplit:           quiet,
	codeStaleMap:        quiet,
	codeStateDir:        quiet,
	codeUndoneDeletes:   plain,
	codeUnencrypted:     harmless | quiet,
	codeUnfit:           quiet,

	codeAudit:        harmless,
	CodeMissingField: quiet,
	codeQuestion:     harmless | quiet,
	codeUnsharedMap:  harmless,
	codeUnusedMap:    harmless,
}

func (c Code) is(t trait) bool { return codeTraits[c]&t != 0 }

// pause is how long the board ignores further reports of an event. A counter that goes down by
// design does so all day.
func (c Code) pause() time.Duration {
	if c == CodeCounterFell {
		return 24 * time.Hour
	}
	return 0
}

// With returns f with this code. The code is no exported field, because a release has frozen the
// fields of Finding.
func (c Code) With(f Finding) Finding {
	f.code = c
	return f
}

// CodeOf returns the code of f. A finding of the audit that was given none has that of its kind.
func CodeOf(f Finding) Code {
	switch {
	case f.code != "":
		return f.code
	case f.Kind == MissingField:
		return CodeMissingField
	case f.Kind == Question:
		return codeQuestion
	case f.Kind == UnsharedMap:
		return codeUnsharedMap
	case f.Kind == UnusedMap:
		return codeUnusedMap
	}
	return codeAudit
}
