package metrics

import (
	"math"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mapgossip/mapgossip/node/status"
)

// stateFamilies returns the metrics about this member as a whole.
func stateFamilies() []family {
	return []family{
		newFamily(prometheus.GaugeValue, "build_info", "1; the version of the agent and of the Go that built it are in the labels.", []string{"version", "go"},
			func(o *observed, one series) { one(1, o.Version, runtime.Version()) }),
		newFamily(prometheus.GaugeValue, "cluster_info", "1; the label is the same for all members of one cluster, and differs between clusters.", []string{"cluster_id"},
			func(o *observed, one series) { one(1, o.ClusterID) }),
		gauge("up", "1 if the agent answered this scrape within 5 s; 0 if it is stuck or stopping, and what its maps hold is left out.",
			func(o *observed) float64 { return truth(o.Answered) }),
		gauge("encrypted", "1 if members encrypt what they say to each other (--keyring).",
			func(o *observed) float64 { return truth(o.Encrypted) }),
		gauge("start_time_seconds", "When the agent started, in seconds since 1970.",
			func(o *observed) float64 { return float64(o.Started.UnixMilli()) / 1000 }),
		needsLoop(gauge("ready", "1 if the maps are bound and filled from a member that was ready (/readyz says why not).",
			func(o *observed) float64 { return truth(o.Ready) })),
		needsLoop(gauge("healthy", "1 if nothing needs a human (/healthz says what does).",
			func(o *observed) float64 { return truth(o.Healthy) })),
		needsLoop(gauge("in_sync", "1 if all members hold the same entries: this member is ready, every living one is in sync, none is down and expected back, and no seed leads to another cluster.",
			func(o *observed) float64 { return truth(o.InSync) })),
		needsLoop(gauge("conflicts", "Node IDs and addresses that two members have.",
			func(o *observed) float64 { return float64(len(o.Conflicts)) })),
		needsLoop(gauge("splits", "Seeds that lead from this cluster to another one, or from another one to this one.",
			func(o *observed) float64 { return float64(len(o.Splits)) })),
		needsLoop(gauge("state_error", "1 if there is a state directory and it cannot be written at present.",
			func(o *observed) float64 { return truth(o.StateError != "") })),
		needsLoop(gauge("clock_offset_seconds", "This host's clock minus the median of the other living members' clocks.",
			func(o *observed) float64 { return o.ClockOffsetMS / 1000 })),
	}
}

// memberFamilies returns the metrics about the other members. Members that have left appear only in the count by state.
func memberFamilies() []family {
	ofMember := func(name, help string, value func(o *observed, m status.Member) float64) family {
		return newFamily(prometheus.GaugeValue, name, help, []string{labelMember}, func(o *observed, one series) {
			for _, m := range o.others {
				one(value(o, m), m.Node)
			}
		})
	}
	return []family{
		newFamily(prometheus.GaugeValue, "members", "Members by state as this one sees them, itself included; of those that are gone, the ones that it misses or that have just left.", []string{labelState},
			func(o *observed, one series) {
				for _, state := range []string{"alive", "suspect", "dead", "left"} {
					one(float64(o.states[state]), state)
				}
			}),
		newFamily(prometheus.GaugeValue, "member_dead", "1 if the member has crashed or is cut off, and is expected back.", []string{labelMember},
			func(o *observed, one series) {
				for _, node := range o.dead {
					one(1, node)
				}
				for _, m := range o.others {
					if m.State != "dead" {
						one(0, m.Node)
					}
				}
			}),
		ofMember("member_in_sync", "1 if the member is alive, has each map that it is to have, its entries are equal, its kernel maps hold them all, and another member could take over from it (mapgossip members says what is wrong).",
			func(_ *observed, m status.Member) float64 { return truth(m.InSync) }),
		ofMember("member_last_sync_seconds", "Time since the last comparison or complete exchange with the member; +Inf: none yet.",
			func(o *observed, m status.Member) float64 { return age(m.LastSync, o.Now) }),
		ofMember("member_clock_offset_seconds", "The member's clock minus this host's, by the last probe; 0 before the first.",
			func(_ *observed, m status.Member) float64 { return m.ClockOffsetMS / 1000 }),
		ofMember("member_rtt_seconds", "Round-trip time of the last probe of the member; 0 before the first.",
			func(_ *observed, m status.Member) float64 { return m.RTTMS / 1000 }),
	}
}

// age returns the seconds since at, or infinity for a zero at.
func age(at, now time.Time) float64 {
	if at.IsZero() {
		return math.Inf(1)
	}
	return max(now.Sub(at).Seconds(), 0)
}

// mapFamily returns a family with one series for each map.
func mapFamily(kind prometheus.ValueType, name, help string, value func(o *observed, m status.MapStatus) float64) family {
	return needsLoop(newFamily(kind, name, help, []string{labelMap}, func(o *observed, one series) {
		for _, m := range o.Maps {
			one(value(o, m), m.Name)
		}
	}))
}

// mapCounter returns a family that exports one field of status.Counters for each map.
func mapCounter(name, help string, count func(c status.Counters) uint64) family {
	return mapFamily(prometheus.CounterValue, name, help, func(_ *observed, m status.MapStatus) float64 { return float64(count(m.Counters)) })
}

// mapFamilies returns the metrics about the contents of the maps.
func mapFamilies() []family {
	ofMap := func(name, help string, value func(m status.MapStatus) float64) family {
		return mapFamily(prometheus.GaugeValue, name, help, func(_ *observed, m status.MapStatus) float64 { return value(m) })
	}
	return []family{
		needsLoop(newFamily(prometheus.GaugeValue, "map_info", "1; how the map is replicated is in the labels.", []string{labelMap, "type", "capture", labelDirection},
			func(o *observed, one series) {
				for _, m := range o.Maps {
					one(1, m.Name, m.Type, m.Capture, string(m.Direction))
				}
			})),
		ofMap("map_bound", "1 if the kernel map is there and was read.",
			func(m status.MapStatus) float64 { return truth(m.Bound) }),
		ofMap("map_members", "Living members that have the map, this one included.",
			func(m status.MapStatus) float64 { return float64(m.Members) }),
		ofMap("map_error", "1 if something is wrong with the map (mapgossip maps says what).",
			func(m status.MapStatus) float64 { return truth(m.Error != "") }),
		ofMap("map_layouts_differ", "1 if living members have maps of this name with different types, sizes or offsets of struct members (mapgossip maps lists them).",
			func(m status.MapStatus) float64 { return truth(m.Layouts != "") }),
		ofMap("map_held_back", "1 if the agent neither sends nor writes the map, because its programs keep a time, an interface or a counter in bytes without a field.",
			func(m status.MapStatus) float64 { return truth(m.Hold != nil) }),
		ofMap("map_program_gone", "1 if a program has used the kernel map and none uses it now, so that this host is not fit (/fitz).",
			func(m status.MapStatus) float64 { return truth(m.ProgramGone) }),
		ofMap("map_entries", "Entries that this member knows, without tombstones.",
			func(m status.MapStatus) float64 { return float64(m.Entries) }),
		ofMap("map_max_entries", "Entries that the kernel map can hold.",
			func(m status.MapStatus) float64 { return float64(m.MaxEntries) }),
		ofMap("map_tombstones", "Deletes that this member remembers.",
			func(m status.MapStatus) float64 { return float64(m.Tombstones) }),
		mapFamily(prometheus.GaugeValue, "map_tombstones_held_back", "1 if deletes are remembered longer than necessary because they wait for a member or a seed.",
			func(o *observed, m status.MapStatus) float64 { return truth(o.counts(m.HeldBackBy)) }),
		needsLoop(newFamily(prometheus.GaugeValue, "map_purged_entries", "Entries that the members in the label have deleted or overwritten within a minute, if these were most of the map, until they are back.", []string{labelMap, "by"},
			func(o *observed, one series) {
				for _, m := range o.Maps {
					one(float64(m.Purged), m.Name, m.PurgedBy)
				}
			})),
		ofMap("map_load_refused", "1 if this agent has refused the last load into the map.",
			func(m status.MapStatus) float64 { return truth(!m.LoadRefused.IsZero()) }),
		mapCounter("loads_refused_total", "Loads into the map that this agent has refused for their input, without dry runs.",
			func(c status.Counters) uint64 { return c.LoadsRefused }),
		ofMap("map_pending_apply", "Entries that the kernel map lacks: in flight, or refused because the map is full or frozen.",
			func(m status.MapStatus) float64 { return float64(m.PendingApply) }),
		ofMap("map_standby", "1 if the map is on standby: entries of other members wait for a takeover (apply=takeover).",
			func(m status.MapStatus) float64 { return truth(m.Role == status.RoleStandby) }),
		mapFamily(prometheus.GaugeValue, "map_all_standby", "1 if this member and all other living members that have the map are on standby.",
			isUnbacked(status.RoleStandby)),
		mapFamily(prometheus.GaugeValue, "map_several_active", "1 if this member and another living member are active for the map, outside a handover (apply=takeover).",
			isUnbacked(status.RoleActive)),
		ofMap("map_held", "Entries that a takeover would write to the kernel map. On an active host: old connections of other hosts that the agent withholds.",
			func(m status.MapStatus) float64 { return float64(m.Held) }),
		ofMap("map_evicted", "Entries that the kernel evicted to make room (LRU) and that are not written here again.",
			func(m status.MapStatus) float64 { return float64(m.Evicted) }),
		ofMap("map_unsettled", "Keys that are being looked up because the order of their changes is unknown.",
			func(m status.MapStatus) float64 { return float64(m.Unsettled) }),
		ofMap("map_doubt_seconds", "For how long keys have been unsettled: since the kernel last reported all changes, or since their lookup was due; 0 if none is.",
			func(m status.MapStatus) float64 { return m.Doubt }),
		ofMap("map_notice_delay_seconds", "Longest recent delay until the agent noticed a new element: a crash would lose younger connections. 0 if the map is not bound.",
			func(m status.MapStatus) float64 { return m.NoticeDelay }),
		ofMap("map_pointer_delay_seconds", "Longest recent delay until the agent could notice a write through a pointer to an old element. 0 if the map is not bound.",
			func(m status.MapStatus) float64 { return m.PointerDelay }),
		ofMap("map_lateness_seconds", "By how much scans and counts have lately been late, because the budget or the host lacks CPU time; 0 if they are on time.",
			func(m status.MapStatus) float64 { return m.Lateness }),
		mapFamily(prometheus.GaugeValue, "last_scan_seconds", "Time since the kernel map was last compared as a whole; +Inf: never yet.",
			func(o *observed, m status.MapStatus) float64 { return age(m.LastScan, o.Now) }),
		needsLoop(newFamily(prometheus.GaugeValue, "map_room_waiting", "Entries that the other member's kernel map had no room for, by its last report.", []string{labelMap, labelMember},
			func(o *observed, one series) {
				for _, m := range o.Maps {
					for _, other := range o.others {
						waiting := 0
						if i := slices.IndexFunc(other.Room, func(r status.Room) bool { return r.Map == m.Name }); i >= 0 {
							waiting = other.Room[i].Waiting
						}
						one(float64(waiting), m.Name, other.Node)
					}
				}
			})),
		needsLoop(newFamily(prometheus.CounterValue, "differences_found_total", "Comparisons with another member that found the map to differ.", []string{labelMap},
			func(o *observed, one series) {
				for _, m := range o.Maps {
					one(float64(o.Network.Differences[m.Name]), m.Name)
				}
			})),
	}
}

// captureFamilies returns the metrics about changes captured from the kernel.
func captureFamilies() []family {
	return []family{
		mapCounter("captured_total", "Records of local changes.",
			func(c status.Counters) uint64 { return c.Captured }),
		mapCounter("capture_own_total", "Writes of this agent, recognised in the kernel and not taken for local changes.",
			func(c status.Counters) uint64 { return c.Own }),
		mapCounter("capture_failed_total", "Operations of others on the map that failed and changed nothing.",
			func(c status.Counters) uint64 { return c.Failed }),
		mapCounter("capture_dropped_total", "Records lost because the ring buffer was full; a scan finds the changes.",
			func(c status.Counters) uint64 { return c.Dropped }),
		mapCounter("capture_missed_total", "Changes that no hook saw because the kernel skipped it, all maps of that type on the host together; a scan finds them.",
			func(c status.Counters) uint64 { return c.Missed }),
		mapCounter("capture_missed_found_total", "Skipped hooks after which a scan found a change of this map that no hook had reported.",
			func(c status.Counters) uint64 { return c.MissedFound }),
		mapCounter("capture_caught_total", "Of captured: by the second program of a hook, because the first was skipped.",
			func(c status.Counters) uint64 { return c.Caught }),
		mapCounter("local_changes_total", "Local changes that became entries.",
			func(c status.Counters) uint64 { return c.Local }),
		mapCounter("echoes_total", "Writes of this agent that came back as records and were recognised by their content.",
			func(c status.Counters) uint64 { return c.Echoes }),
		mapCounter("scans_total", "Comparisons of the whole kernel map.",
			func(c status.Counters) uint64 { return c.Scans }),
		mapCounter("scan_found_total", "Keys that a scan found to differ, confirmed by a lookup.",
			func(c status.Counters) uint64 { return c.ScanFound }),
		mapCounter("settled_total", "Keys that were looked up because the order of their changes was unknown.",
			func(c status.Counters) uint64 { return c.Settled }),
		mapCounter("settle_writes_total", "Of settled: older writes of this agent that were overwritten.",
			func(c status.Counters) uint64 { return c.SettleWrites }),
		mapCounter("settle_stamps_total", "Of settled: local changes without a record.",
			func(c status.Counters) uint64 { return c.SettleStamps }),
		mapCounter("refreshed_total", "New versions of elements that a program of this host uses but does not change (refresh).",
			func(c status.Counters) uint64 { return c.Refreshed }),
		mapCounter("undeleted_total", "Local deletes that do not count for the cluster and were undone (deletes).",
			func(c status.Counters) uint64 { return c.Undeleted }),
		mapCounter("evictions_total", "Keys that the kernel evicted to make room (LRU).",
			func(c status.Counters) uint64 { return c.Evicted }),
	}
}

// applyFamilies returns the metrics about entries received from other members.
func applyFamilies() []family {
	return []family{
		mapCounter("remote_changes_total", "Entries of other members that were newer than what this one had.",
			func(c status.Counters) uint64 { return c.Remote }),
		mapCounter("applied_total", "Writes that the kernel took.",
			func(c status.Counters) uint64 { return c.Applied }),
		mapCounter("apply_errors_total", "Writes that the kernel refused; the agent retries them.",
			func(c status.Counters) uint64 { return c.ApplyErrors }),
		mapCounter("future_times_refused_total", "Entries of other members that had to wait because their time was too far ahead (--max-clock-skew).",
			func(c status.Counters) uint64 { return c.FutureTimes }),
		mapCounter("deleted_refused_total", "Entries of other members that were refused because they had been deleted.",
			func(c status.Counters) uint64 { return c.Deleted }),
		mapCounter("expired_total", "Entries deleted because no member had written or refreshed them for long (expire).",
			func(c status.Counters) uint64 { return c.Expired }),
		mapCounter("tombstones_collected_total", "Deletes that all members had and that were forgotten.",
			func(c status.Counters) uint64 { return c.Collected }),
	}
}

// networkFamilies returns the metrics about traffic with other members. They are available even if the event loop does not
// answer.
func networkFamilies() []family {
	counter := func(name, help string, count func(o *observed) uint64) family {
		return newFamily(prometheus.CounterValue, name, help, nil, func(o *observed, one series) { one(float64(count(o))) })
	}
	// by returns a family with one label. counts must return one count for each label value.
	by := func(kind prometheus.ValueType, name, help, label string, values []string, counts func(o *observed) []uint64) family {
		return newFamily(kind, name, help, []string{label}, func(o *observed, one series) {
			for i, count := range counts(o) {
				one(float64(count), values[i])
			}
		})
	}
	carriers, ways := []string{"packet", "stream"}, []string{"in", "out"}
	return []family{
		gauge("rumors_waiting", "Keys that wait to be sent, each member counted.",
			func(o *observed) float64 { return float64(o.Network.RumorsWaiting) }),
		gauge("rumors_oldest_seconds", "Age of the oldest key that waits to be sent.",
			func(o *observed) float64 { return o.Network.RumorsOldestMS / 1000 }),
		counter("rumors_sent_total", "Entries sent as rumors, each member counted.",
			func(o *observed) uint64 { return o.Network.RumorsSent }),
		counter("rumors_resent_total", "Entries sent again because a packet was not acknowledged in time.",
			func(o *observed) uint64 { return o.Network.RumorsResent }),
		counter("rumors_dropped_total", "Entries that were dropped as rumors; anti-entropy brings them.",
			func(o *observed) uint64 { return o.Network.RumorsDropped }),
		counter("stalls_total", "Times that a member stopped acknowledging; it gets the rest by anti-entropy.",
			func(o *observed) uint64 { return o.Network.Stalls }),
		by(prometheus.CounterValue, "sent_bytes_total", "Bytes of data frames handed to the network, before encryption.", labelCarrier, carriers,
			func(o *observed) []uint64 { return []uint64{o.Network.PacketBytesOut, o.Network.StreamBytesOut} }),
		by(prometheus.CounterValue, "sent_frames_total", "Data frames handed to the network.", labelCarrier, carriers,
			func(o *observed) []uint64 { return []uint64{o.Network.PacketFramesOut, o.Network.StreamFramesOut} }),
		counter("received_bytes_total", "Bytes of data frames received, all carriers.",
			func(o *observed) uint64 { return o.Network.BytesIn }),
		counter("received_frames_total", "Data frames received, all carriers.",
			func(o *observed) uint64 { return o.Network.FramesIn }),
		counter("received_entries_total", "Entries received, known ones and new ones.",
			func(o *observed) uint64 { return o.Network.EntriesIn }),
		by(prometheus.CounterValue, "frames_refused_total", "Frames, or batches in them, that were not taken: malformed; of a kind unknown here; of a map unknown here; from a stranger; over a full inbox; of a map whose shape differs; refused by the maps.", labelReason,
			[]string{"malformed", "unknown_frame", "unknown_map", "stranger", "inbox_full", "shape", "merge"},
			func(o *observed) []uint64 {
				return []uint64{o.Network.Malformed, o.Network.UnknownFrames, o.Network.UnknownMaps, o.Network.StrangerFrames, o.Network.InboxDropped, o.Network.ShapeRefused, o.Network.MergeErrors}
			}),
		counter("send_errors_total", "Frames that could not be handed to the network.",
			func(o *observed) uint64 { return o.Network.SendErrors }),
		counter("sync_rounds_total", "Rounds of anti-entropy begun, each with one member.",
			func(o *observed) uint64 { return o.Network.SyncRounds }),
		counter("sync_failed_total", "Of these: those that failed.",
			func(o *observed) uint64 { return o.Network.SyncFailed }),
		counter("sync_sessions_total", "Exchanges about one map that differed, begun or served.",
			func(o *observed) uint64 { return o.Network.SyncSessions }),
		by(prometheus.CounterValue, "sync_entries_total", "Entries that anti-entropy brought or gave.", labelDirection, ways,
			func(o *observed) []uint64 { return []uint64{o.Network.SyncEntriesIn, o.Network.SyncEntriesOut} }),
		counter("join_attempts_total", "Attempts to join by a seed or an address of before.",
			func(o *observed) uint64 { return o.Network.JoinAttempts }),
		counter("join_failures_total", "Of these: those that failed.",
			func(o *observed) uint64 { return o.Network.JoinFailures }),
		by(prometheus.GaugeValue, "connections", "Connections with other members, by who dialed.", labelDirection, ways,
			func(o *observed) []uint64 {
				return []uint64{uint64(o.Network.SessionsIn), uint64(o.Network.SessionsOut)}
			}),
		by(prometheus.CounterValue, "connections_refused_total", "Inbound connections that were closed: they did not speak the protocol; there were too many.", labelReason,
			[]string{"protocol", "limit"},
			func(o *observed) []uint64 { return []uint64{o.Network.BadConnections, o.Network.RefusedConnections} }),
	}
}

// isUnbacked returns a gauge function that is 1 if no other member could take over this member's map because of their roles. For
// the standby role, that means that all members are on standby. For the active role, this member and another one are active.
func isUnbacked(role status.Role) func(*observed, status.MapStatus) float64 {
	return func(o *observed, m status.MapStatus) float64 {
		return truth(slices.ContainsFunc(o.Members, func(member status.Member) bool {
			return member.Self && slices.Contains(member.Unbacked, status.Unbacked{Map: m.Name, Why: string(role)})
		}))
	}
}

// counts reports whether an operator should act on heldBackBy, the host for which the removal of tombstones waits. That is so for
// a seed that never answered and for a listed member, but not for a crashed host that has been replaced.
func (o *observed) counts(heldBackBy string) bool {
	return strings.HasPrefix(heldBackBy, "seed ") || slices.ContainsFunc(o.Members, func(m status.Member) bool { return m.Node == heldBackBy })
}
