package status

// Code names the cause of a finding for programs and searches. docs/reference/findings.md explains
// each code. A later release can add codes.
type Code string

// These are the codes of the events and conditions that parts of the agent report.
const (
	CodeAmbiguousWrites        Code = "ambiguous-writes"
	CodeCapabilitiesKept       Code = "capabilities-kept"
	CodeCapabilitiesNotDropped Code = "capabilities-not-dropped"
	CodeConfigFile             Code = "config-file"
	CodeCounterFell            Code = "counter-fell"
	CodeDuplicateName          Code = "duplicate-name"
	CodeEndpointFailed         Code = "endpoint-failed"
	CodeEntriesDropped         Code = "entries-dropped"
	CodeEnvironment            Code = "environment"
	CodeEnvironmentMistake     Code = "environment-mistake"
	CodeEventProgram           Code = "event-program"
	CodeFight                  Code = "fight"
	CodeFileModes              Code = "file-modes"
	CodeFirstRead              Code = "first-read"
	CodeForgottenDeletes       Code = "forgotten-deletes"
	CodeKeyringNotApplied      Code = "keyring-not-applied"
	CodeHistoryIncomplete      Code = "history-incomplete"
	CodeKeyringUnusable        Code = "keyring-unusable"
	CodeKeysReleased           Code = "keys-released"
	CodeLateScans              Code = "late-scans"
	CodeLoadRefused            Code = "load-refused"
	CodeMemberCovered          Code = "member-covered"
	CodeMemoryLimit            Code = "memory-limit"
	CodeMissedRenewals         Code = "missed-renewals"
	CodeOptionConflict         Code = "option-conflict"
	CodePinnedHooks            Code = "pinned-hooks"
	CodeProgramGone            Code = "program-gone"
	CodeProgramReplaced        Code = "program-replaced"
	CodePurge                  Code = "purge"
	CodeRenumberingFailed      Code = "renumbering-failed"
	CodeServiceManager         Code = "service-manager"
	CodeTimerIgnored           Code = "timer-ignored"
	CodeTombstonesDropped      Code = "tombstones-dropped"
	CodeTypesLost              Code = "types-lost"
	CodeUnchecked              Code = "unchecked"
	CodeUnknownOperator        Code = "unknown-operator"
	CodeWatchdog               Code = "watchdog"
)

// These are the codes of the conditions that a member waits for before it is ready.
const (
	CodeAttaching Code = "attaching"
	CodeNotFilled Code = "not-filled"
	CodeNotReady  Code = "not-ready"
)

// These are the codes of the findings about the state of the maps and the members.
const (
	CodeCapacityLimited Code = "capacity-limited"
	CodeClockDisagrees  Code = "clock-disagrees"
	CodeClockOff        Code = "clock-off"
	CodeConflict        Code = "conflict"
	CodeDeletesWait     Code = "deletes-wait"
	CodeElementsHeld    Code = "elements-held"
	CodeEmptyPattern    Code = "empty-pattern"
	CodeEntriesEvicted  Code = "entries-evicted"
	CodeEntriesMissing  Code = "entries-missing"
	CodeFutureEntries   Code = "future-entries"
	CodeHandover        Code = "handover"
	CodeHeldBack        Code = "held-back"
	CodeLayout          Code = "layout"
	CodeMapAbsent       Code = "map-absent"
	CodeMapAlone        Code = "map-alone"
	CodeMapError        Code = "map-error"
	CodeMapFull         Code = "map-full"
	CodeMapMissing      Code = "map-missing"
	CodeMapUnconfigured Code = "map-unconfigured"
	CodeMemberExpected  Code = "member-expected"
	CodeMemberReplaced  Code = "member-replaced"
	CodeMemberSilent    Code = "member-silent"
	CodeMemberStopped   Code = "member-stopped"
	CodeMemberTooSmall  Code = "member-too-small"
	CodeMissingRow      Code = "missing-row"
	CodeNoActiveHost    Code = "no-active-host"
	CodeNoBackup        Code = "no-backup"
	CodeNoExchange      Code = "no-exchange"
	CodeNoSecondHost    Code = "no-second-host"
	CodeOptionsDiffer   Code = "options-differ"
	CodeOutOfSync       Code = "out-of-sync"
	CodePath            Code = "path"
	CodeRolloutHeld     Code = "rollout-held"
	CodeSeveralActive   Code = "several-active"
	CodeSizesDiffer     Code = "sizes-differ"
	CodeSplit           Code = "split"
	CodeStaleMap        Code = "stale-map"
	CodeStateDir        Code = "state-dir"
	CodeUnconverted     Code = "unconverted"
	CodeUndoneDeletes   Code = "undone-deletes"
	CodeUnencrypted     Code = "unencrypted"
	CodeIncomplete      Code = "incomplete"
	CodeUnfit           Code = "unfit"
)

// These are the codes of the findings about the programs and the configuration.
const (
	CodeAudit        Code = "audit"
	CodeMissingField Code = "missing-field"
	CodeQuestion     Code = "question"
	CodeUnsharedMap  Code = "unshared-map"
	CodeUnusedMap    Code = "unused-map"
)
