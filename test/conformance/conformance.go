// Package conformance has the contracts of package mapwatch as tests. Run them
// on every implementation of mapwatch.Kernel.
package conformance

import (
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Subject is a kernel under test, with what the tests need of its host. Each
// test gets its own. t.Cleanup must free what it holds.
type Subject struct {
	Kernel mapwatch.Kernel

	// Seed selects the random numbers of the suite.
	Seed uint64

	// Create makes an empty map with the Type, KeyBytes, ValueBytes and
	// MaxEntries of shape, and pins it at a new path. An empty Type means
	// mapwatch.TypeHash.
	Create func(t *testing.T, shape mapwatch.Shape) Program

	// Outer pins an outer map that has these maps, in the place of the one that an
	// earlier call has pinned. It returns its path.
	Outer func(t *testing.T, inner ...Program) string

	// Attach replaces the programs on the network interface "wan" or "lan" by one that uses these
	// maps. The test opens targets dev: on the calling goroutine only.
	Attach func(t *testing.T, device string, maps ...Program)

	// Lacks names map types that this kernel does not have.
	Lacks []string

	// Refused has targets that Open refuses, each with the error that it wraps.
	Refused map[string]error

	// Pins returns a new directory for Options.Pins.
	Pins func(t *testing.T) string

	// Kill ends w as kill -9 of its process would. It may also close open maps.
	Kill func(t *testing.T, w mapwatch.Watch)

	mode    mapwatch.Mode
	mapType string // of the maps that a test makes: one of mapTypes

	// hooked caches, by map type, whether this mode can capture it, because
	// finding out is slow. All tests of a Run share it.
	hooked map[string]bool
}

// Program owns a map and writes it by system calls of a named process. It knows
// nothing of replication.
type Program interface {
	Target() string
	Update(key, value []byte) error    // BPF_ANY
	Insert(key, value []byte) error    // BPF_NOEXIST
	Overwrite(key, value []byte) error // BPF_EXIST
	Delete(key []byte) error           // fails if the key is absent, and in an array
	Drain() error                      // BPF_MAP_LOOKUP_AND_DELETE_BATCH of all elements; fails in arrays and tries
	Freeze(t *testing.T)               // ends writes from user space
	Unpin(t *testing.T)                // removes the pin
	Replace(t *testing.T) Program      // pins a new map of the same shape in its place
}

type test struct {
	name  string
	run   func(t *testing.T, s Subject)
	types []string // map types to run on, each as a subtest; nil: the type does not matter
}

// Run runs all tests that apply to a Watch in this mode, which must not be
// ModeAuto. It calls open once for each test.
func Run(t *testing.T, mode mapwatch.Mode, open func(t *testing.T) Subject) {
	tests := append(mapTests(), watchTests()...)
	if mode != mapwatch.ModeScan {
		tests = append(tests, recordTests()...)
		tests = append(tests, pinTests()...)
	}
	hooked := make(map[string]bool)
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			on := func(t *testing.T, mapType string) {
				s := open(t)
				if slices.Contains(s.Lacks, mapType) {
					return
				}
				s.mode, s.mapType, s.hooked = mode, mapType, hooked
				s.Kernel = sameOnAllCPUs{s.Kernel, t}
				test.run(t, s)
			}
			if test.types == nil {
				on(t, mapwatch.TypeHash)
			}
			for _, mapType := range test.types {
				t.Run(mapType, func(t *testing.T) { on(t, mapType) })
			}
		})
	}
}

// mapTests test maps alone.
func mapTests() []test {
	all := mapTypes()
	arrays, lru := []string{mapwatch.TypeArray, mapwatch.TypePerCPUArray}, []string{mapwatch.TypeLRUHash, mapwatch.TypeLRUPerCPUHash}
	return []test{
		{"OpenReportsShape", openReportsShape, all},
		{"OpenRefuses", openRefuses, nil},
		{"MatchFindsPins", matchFindsPins, nil},
		{"DescribeTellsWhatIsThere", describeTellsWhatIsThere, nil},
		{"InnerFindsMaps", innerFindsMaps, nil},
		{"OpenByIDAndName", openByIDAndName, nil},
		{"NameMustBeTheOnlyOne", nameMustBeTheOnlyOne, nil},
		{"ReopenFollowsThePath", reopenFollowsThePath, nil},
		{"NamesakesAreListed", namesakesAreListed, nil},
		{"DeviceFollowsItsPrograms", deviceFollowsItsPrograms, nil},
		{"ReopenOfAnID", reopenOfAnID, nil},
		{"CloseIsIdempotentAndFinal", closeIsIdempotentAndFinal, nil},
		{"CloseKeepsOtherHandles", closeKeepsOtherHandles, nil},
		{"KernelCloseEndsApply", kernelCloseEndsApply, nil},
		{"NowNeverStepsBack", nowNeverStepsBack, nil},
		{"CurrentUntilUnpinned", currentUntilUnpinned, nil},
		{"CurrentUntilReplaced", currentUntilReplaced, nil},

		{"LookupCopies", lookupCopies, all},
		{"LookupIsExact", lookupIsExact, all},
		{"ApplyOfNothing", applyOfNothing, nil},
		{"ApplyKeepsOrder", applyKeepsOrder, all},
		{"ApplyFollowsTwin", applyFollowsTwin, all},
		{"ApplyKeeps", applyKeeps, all},
		{"ApplyDeletesAbsentKeys", applyDeletesAbsentKeys, all},
		{"ApplyChecksSizes", applyChecksSizes, all},
		{"ApplyToFullMap", applyToFullMap, []string{mapwatch.TypeHash, mapwatch.TypeLPMTrie, mapwatch.TypePerCPUHash}},
		{"ApplyToFrozenMap", applyToFrozenMap, all},
		{"ApplyFromManyGoroutines", applyFromManyGoroutines, all},
		{"ApplyEvicts", applyEvicts, lru},
		{"TallyFollowsTwin", tallyFollowsTwin, all},
		{"TallyChecks", tallyChecks, all},
		{"TallyChangesCounters", tallyChangesCounters, all},
		{"TallyOfMostCounters", tallyOfMostCounters, all},
		{"TallyOutlastsEvictions", tallyOutlastsEvictions, lru},
		{"WindowFollowsTwin", windowFollowsTwin, all},
		{"FreeListKeepsItsOrder", freeListKeepsItsOrder, nil},
		{"SizesUpToTheLimits", sizesUpToTheLimits, all},

		{"ScanOfEmptyMap", scanOfEmptyMap, all},
		{"ScanPassesEachOnce", scanPassesEachOnce, all},
		{"ScanUnderChurn", scanUnderChurn, all},
		{"ScanEnds", scanEnds, all},
		{"ScanMayUseTheMap", scanMayUseTheMap, all},

		{"ApplyIfPresent", applyIfPresent, []string{mapwatch.TypeHash, mapwatch.TypeLRUHash}},
		{"ApplyIfAbsent", applyIfAbsent, []string{mapwatch.TypeHash, mapwatch.TypeLRUHash}},
		{"ZeroIsAbsent", zeroIsAbsent, arrays},
		{"ApplyBeyondTheArray", applyBeyondTheArray, arrays},
		{"CPUsHaveValuesOfTheirOwn", cpusHaveValuesOfTheirOwn, perCPUTypes()},
		{"KeysAreCanonical", keysAreCanonical, []string{mapwatch.TypeLPMTrie}},
		{"PrefixesCoverOthers", prefixesCoverOthers, []string{mapwatch.TypeLPMTrie}},
	}
}

// watchTests apply to every mode.
func watchTests() []test {
	return []test{
		{"WatchNamesItsMode", watchNamesItsMode, nil},
		{"WatchRefusesMode", watchRefusesMode, nil},
		{"WatchRefusesOptions", watchRefusesOptions, nil},
		{"WatchOnlyOwnMaps", watchOnlyOwnMaps, nil},
		{"WatchOfNoMaps", watchOfNoMaps, nil},
		{"WatchOfEachType", watchOfEachType, mapTypes()},
		{"WatchCloseEndsBatches", watchCloseEndsBatches, nil},
		{"BarrierIsAnswered", barrierIsAnswered, nil},
		{"OwnAppliesDoNotComeBack", whereHooked(ownAppliesDoNotComeBack), mapTypes()},
		{"ReplaceAsksForRescan", whereHooked(replaceAsksForRescan), mapTypes()},
		{"ReplaceRefusesOtherShapes", replaceRefusesOtherShapes, nil},
		{"PinsInEveryMode", pinsInEveryMode, nil},
	}
}

// recordTests apply where hooks make records of changes.
func recordTests() []test {
	lru := []string{mapwatch.TypeLRUHash, mapwatch.TypeLRUPerCPUHash}
	drains := append([]string{mapwatch.TypeHash, mapwatch.TypePerCPUHash}, lru...)
	return []test{
		{"ChangesAreCaptured", whereHooked(changesAreCaptured), mapTypes()},
		{"UptoCoversWhatIsThere", whereHooked(uptoCoversWhatIsThere), mapTypes()},
		{"UptoFollowsChanges", uptoFollowsChanges, nil},
		{"ShortcutKeepsOrder", whereHooked(shortcutKeepsOrder), []string{mapwatch.TypeHash}},
		{"ThreadsHaveContexts", whereHooked(threadsHaveContexts), mapTypes()},
		{"WritersAreNamed", whereHooked(writersAreNamed), mapTypes()},
		{"FailuresChangeNothing", whereHooked(failuresChangeNothing), mapTypes()},
		{"UnwatchedMapsAreSilent", whereHooked(unwatchedMapsAreSilent), mapTypes()},
		{"ManyChangesAllArrive", whereHooked(manyChangesAllArrive), mapTypes()},
		{"LargeValuesArriveOrTouch", largeValuesArriveOrTouch, nil},
		{"OverflowAsksForRescan", overflowAsksForRescan, nil},
		{"ChangesBelongToTheReceiver", changesBelongToTheReceiver, nil},
		{"EvictionsAreCaptured", whereHooked(evictionsAreCaptured), lru},
		{"DrainAsksForRescan", whereHooked(drainAsksForRescan), drains},
		{"ReplaceFollows", whereHooked(replaceFollows), mapTypes()},
	}
}

// pinTests apply where hooks can be pinned.
func pinTests() []test {
	return []test{
		{"PinsGoOn", pinsGoOn, nil},
		{"PinsRingFull", pinsRingFull, nil},
		{"PinsUnreleased", pinsUnreleased, nil},
		{"PinsKill", pinsKill, nil},
		{"PinsKillUnreleased", pinsKillUnreleased, nil},
		{"PinsKillThenOverflow", pinsKillThenOverflow, nil},
		{"PinsReplaced", pinsReplaced, nil},
		{"PinsHaveOneReader", pinsHaveOneReader, nil},
		{"PinsAppliesOfNobody", pinsAppliesOfNobody, nil},
	}
}
