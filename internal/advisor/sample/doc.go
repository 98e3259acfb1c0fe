// Package sample infers what the bytes of a map mean, from repeated reads of its elements and from
// what the code of its programs does with them.
//
// A [Watched] has the samples of one map: for each key, each value that a read found, and the time
// interval in which the value was written. The package is pure: the caller reads the map and the clock.
//
//   - What a map is for: [Judge]. Start reading there.
//   - Which fields a map needs: [Watched.Advise].
//   - Whether sampled values refute what the code suggests: [Examine], [Weigh].
//   - Which numbers are counters of packets or bytes: [Counters].
//   - How elements are used and when they expire: [Watched.Life].
//   - Which elements refer to elements of another map: [Watched.RefersTo], [Watched.CountsReferences].
//   - Where ports come from: [Watched.Takes] for a queue or set, [Watched.HandsOut] for the port
//     counter of a host, [Watched.GoesRound] for the port counter of each subscriber.
//
// Every result is a guess. A wrong time or interface field does harm, so a field is advised only if
// several elements support it and none contradicts it. Only strong evidence sets [Advised.Sure].
package sample
