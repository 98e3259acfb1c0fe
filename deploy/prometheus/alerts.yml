# Alert rules for mapgossip. They take the scrape job to be named "mapgossip":
#
#   scrape_configs:
#     - job_name: mapgossip
#       params: {members: [few]}
#       static_configs: [{targets: ["lb-1:7948", "lb-2:7948"]}]
#
# That is the port of --metrics in deploy/agent.yaml. It has no authentication: let only
# Prometheus reach it.
#
# One Prometheus may scrape several clusters, even with the same job and instance, as two releases
# of the chart on one node have. So a rule keeps all labels of a target: it joins with "ignoring"
# and sums with "without". An alert about a whole cluster has only job, namespace and cluster_id.
#
# Severities: critical, hosts serve different data or none: wake somebody;
# warning, they will if it goes on: within the day; info: to know.
groups:
  - name: mapgossip
    rules:
      # The agent

      - alert: MapgossipDown
        expr: up{job="mapgossip"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "mapgossip on {{ $labels.instance }} can't be scraped"
          description: "The agent is down, or its --metrics address is unreachable. Meanwhile this host's maps get no updates, and its own writes are replicated when the agent returns. Check `systemctl status mapgossip` and its log: exit code 2 means a wrong configuration, 3 an unsuitable kernel or missing privileges. `mapgossip agent --check` with the same flags says what is missing."

      - alert: MapgossipStuck
        expr: mapgossip_up == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "mapgossip on {{ $labels.instance }} does not answer"
          description: "The process runs, but its event loop has stalled for longer than a scrape waits. An agent that hangs exits after 30 s and is restarted; its log then has the line 'the agent hangs' and the stacks of all goroutines, for the bug report. Check whether the disk under --state-dir hangs, and whether the host has spare CPU."

      - alert: MapgossipNotReady
        expr: mapgossip_ready == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "mapgossip on {{ $labels.instance }} is not ready for 5 minutes"
          description: "This host's maps do not hold what the cluster knows. /readyz and `mapgossip status` name the cause: a map that is full or has vanished, a map that the cluster refuses, or seeds (--join) that do not answer."

      - alert: MapgossipStateNotKept
        expr: mapgossip_state_error == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "mapgossip on {{ $labels.instance }} can't write its state directory"
          description: "Replication continues, but after a restart the agent cannot tell keys that were deleted elsewhere from keys that are new here. `mapgossip status` has the error. Free disk space under --state-dir, or fix its permissions; the agent retries by itself."

      # The cluster

      - alert: MapgossipNotInSync
        expr: mapgossip_in_sync == 0 and mapgossip_ready == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "mapgossip on {{ $labels.instance }} is not in sync for 5 minutes"
          description: "The members may not hold the same entries. A member is down, is missing a map or entries, or has different entries; no host or several hosts are active; or a pin is stale, or no pattern matches a map. `mapgossip status` names the member, the reason and what to do; `mapgossip diff` shows what differs. If a member is gone for good, run `mapgossip remove MEMBER`."

      - alert: MapgossipMemberDead
        expr: sum by (job, namespace, cluster_id, member) (mapgossip_member_dead * ignoring (member, cluster_id) group_left (cluster_id) mapgossip_cluster_info) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Member {{ $labels.member }} of mapgossip is dead, as {{ $value }} of the others report"
          description: "The member has crashed or is cut off. If only one host of several reports that, the reporting host may be the one that is cut off: `mapgossip_member_dead` names it. Check whether the agent runs, and whether TCP and UDP of --bind pass in both directions. A member stops counting when the DNS name of a seed no longer lists it, at the latest after --forget-after; `mapgossip remove MEMBER` ends the wait at once."

      - alert: MapgossipConflict
        expr: mapgossip_conflicts > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} conflicts in the cluster of mapgossip on {{ $labels.instance }}"
          description: "Two members have one node ID or one address, so others cannot tell them apart. `mapgossip status` names both. Give each host its own --node and --advertise."

      - alert: MapgossipSplit
        expr: mapgossip_splits > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A seed connects the cluster of mapgossip on {{ $labels.instance }} with another cluster"
          description: "The two clusters have the same name and keys, and share no entries. `mapgossip status` names the seed and a member of the other cluster. If the hosts belong together, give all of them the same --join, or run `mapgossip merge SEED`. If not, correct --join, and give each cluster its own --cluster."

      - alert: MapgossipClockOff
        expr: abs(mapgossip_clock_offset_seconds) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off"
          description: "This host's clock differs from most other members' clocks. The later of two writes to a key wins, so this host's writes win or lose wrongly; beyond --max-clock-skew (5 s), its entries are delayed. Check `chronyc tracking` or `timedatectl` on this host, and let NTP correct the clock."

      - alert: MapgossipFutureTimes
        expr: rate(mapgossip_future_times_refused_total[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "mapgossip on {{ $labels.instance }} delays entries of map {{ $labels.map }} that come from the future"
          description: "A member's clock is ahead by more than --max-clock-skew, so its writes wait until this host's clock has caught up. `mapgossip maps` names the member. Fix that member's clock, or this host's if this host is behind (MapgossipClockOff)."

      - alert: MapgossipNotEncrypted
        expr: mapgossip_encrypted == 0
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "mapgossip on {{ $labels.instance }} does not encrypt"
          description: "Anyone who reaches the agent's port can read and change replicated maps. Create a key with `mapgossip keygen`, give it to all members, and restart all agents without `insecure`. On a network that nobody else uses, remove this rule."

      # Maps

      - alert: MapgossipMapUnbound
        expr: mapgossip_map_bound == 0 unless mapgossip_map_held_back == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Map {{ $labels.map }} is not bound on {{ $labels.instance }}"
          description: "The target is not a map, or is a map of other sizes, so nothing is captured or written. Start the loader that pins the map, or fix --map; the agent binds the map as soon as it exists. `mapgossip maps` has the error."

      - alert: MapgossipMapHeldBack
        expr: mapgossip_map_held_back == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Map {{ $labels.map }} is held back on {{ $labels.instance }}"
          description: "The map is not replicated, because its programs keep a time, an interface or a counter in bytes that have no field. `mapgossip status` has the lines to add. Give them to all hosts, and reload."

      - alert: MapgossipProgramGone
        expr: mapgossip_map_program_gone == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "No program uses map {{ $labels.map }} on {{ $labels.instance }} any longer"
          description: "The map is still replicated, but its program is gone, so this host is not fit to carry traffic. Start the loader again. If the program is gone for good, remove the map from the agent's configuration."

      - alert: MapgossipLayoutsDiffer
        expr: mapgossip_map_layouts_differ == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Hosts have different layouts of map {{ $labels.map }}, seen by {{ $labels.instance }}"
          description: "Entries pass only between hosts whose map has the same type, sizes and offsets of struct members. That is normal during a rolling upgrade of your program; after an hour the upgrade has probably stalled. `mapgossip status` says which hosts have which layout. Install the same release of the program on all hosts."

      - alert: MapgossipMapAlone
        expr: mapgossip_map_members < 2 and ignoring (map, state) mapgossip_members{state="alive"} > 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "No other member has map {{ $labels.map }} of {{ $labels.instance }}"
          description: "The map is not replicated. Its name in --map is probably misspelled, on this host or on the others: `mapgossip maps` suggests the right name. If the other members have the map in their configuration, start the program that loads it on their hosts."

      - alert: MapgossipMapFull
        expr: mapgossip_map_pending_apply > 0 and mapgossip_map_error == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} entries of map {{ $labels.map }} are not in the kernel of {{ $labels.instance }}"
          description: "The agent cannot write these entries: the map is full or frozen, or they name a network interface that this host does not have. `mapgossip maps` has the error. The agent keeps the entries and retries. If the map is full, load it with the max_entries of the largest member, or let the program delete what it does not need."

      - alert: MapgossipMapNearlyFull
        expr: mapgossip_map_entries / mapgossip_map_max_entries > 0.9 and ignoring (type, capture, direction) mapgossip_map_info{type!~".*array|lru_.*"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Map {{ $labels.map }} on {{ $labels.instance }} is {{ $value | humanizePercentage }} full"
          description: "Once it is full, your program can add nothing: new connections fail, on this host and after a failover. Load the map with more max_entries on all members, and see whether the program deletes connections that have ended."

      - alert: MapgossipMapError
        expr: mapgossip_map_error == 1 and mapgossip_map_pending_apply == 0 and mapgossip_map_bound == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Something is wrong with map {{ $labels.map }} on {{ $labels.instance }}"
          description: "The map is bound, but capture has failed, or entries from the future are waiting. `mapgossip maps` has the cause and the remedy."

      - alert: MapgossipNoActiveHost
        expr: mapgossip_map_all_standby == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "All hosts are on standby for map {{ $labels.map }}, {{ $labels.instance }} is one of them"
          description: "The entries of other hosts are missing from the kernel map of the host that gets the traffic. Run `mapgossip takeover` on the host that has the address. Then find out why keepalived did not: run the script of its notify line by hand."

      - alert: MapgossipSeveralActiveHosts
        expr: mapgossip_map_several_active == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Several hosts are active for map {{ $labels.map }}, {{ $labels.instance }} is one of them"
          description: "The cleanup of a host without the traffic can delete live connections. `mapgossip members` names the active hosts. If several have the address, check that VRRP passes between them and that they list the same addresses. Run `mapgossip standby` on each host that does not have the address."

      - alert: MapgossipTombstonesHeldBack
        expr: mapgossip_map_tombstones_held_back == 1
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "Deletes of map {{ $labels.map }} wait for a member, on {{ $labels.instance }}"
          description: "Tombstones stay in memory until every member has them. `held_back_by` in `mapgossip maps -o json` names the member, or the seed that was never reached. Restart that host's agent. If the host is gone for good, run `mapgossip remove MEMBER`, or remove the seed from --join. Otherwise the wait ends after --forget-after."

      - alert: MapgossipPurge
        # Members may differ in the number and the authors, so neither is a label of the alert. A
        # loader that empties and refills its map is done before the alert fires.
        expr: max by (job, namespace, cluster_id, map) (mapgossip_map_purged_entries * ignoring (map, by, cluster_id) group_left (cluster_id) mapgossip_cluster_info) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} entries of map {{ $labels.map }} were deleted or overwritten on all hosts{{ range printf `topk(1, mapgossip_map_purged_entries{map=%q} and ignoring (map, by, cluster_id) mapgossip_cluster_info{cluster_id=%q})` $labels.map $labels.cluster_id | query }}, by {{ .Labels.by }}{{- end }}"
          description: "Most of the map was deleted or overwritten within a minute. If that was a mistake, stop the program that did it. `mapgossip status` on any member names the authors, and prints the `mapgossip undo` command that restores the entries."

      - alert: MapgossipLoadRefused
        # The window bridges the runs of an hourly feed. The gauge is for a list that nobody loads
        # again.
        expr: increase(mapgossip_loads_refused_total[90m]) > 0 or mapgossip_map_load_refused == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A load into map {{ $labels.map }} was refused on {{ $labels.instance }}"
          description: "The list may be out of date, even if other loads into the map succeed. The agent's log has the cause, in the line `load refused`. The alert ends when that host's last load has succeeded, and none was refused for 90 minutes."

      - alert: MapgossipInDoubt
        expr: mapgossip_map_doubt_seconds > 5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Changes of map {{ $labels.map }} on {{ $labels.instance }} are unsettled for {{ $value | humanizeDuration }}"
          description: "For some keys, the agent does not know yet which write came last. Meanwhile deleted entries can remain, and new entries can be missing. Either the host has no spare CPU for the agent, or a writer has stalled in the middle of a write: check the load, the steal time, and the kernel's log for 'rcu'."

      - alert: MapgossipCaptureLost
        expr: rate(mapgossip_capture_dropped_total[5m]) + rate(mapgossip_capture_missed_found_total[5m]) > 10
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} changes a second of map {{ $labels.map }} escape capture on {{ $labels.instance }}"
          description: "A scan finds these changes within seconds, and stamps them later than they were made. Dropped changes found the ring buffer full: give the agent more CPU. Missed changes were skipped by the kernel, as happens on preemptible kernels under load."

      - alert: MapgossipScansOnly
        expr: mapgossip_map_info{capture="scan"} * ignoring (map, type, capture, direction, cluster_id) group_left (cluster_id) mapgossip_cluster_info and on (cluster_id, map) mapgossip_map_info{capture=~"fexit|fentry"} * ignoring (map, type, capture, direction, cluster_id) group_left (cluster_id) mapgossip_cluster_info
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no hooks for map {{ $labels.map }}, and other members do"
          description: "This host scans the map, which delays its changes and takes more CPU. `mapgossip status --wide` has the delay, the cause and the remedy."

      # Spread

      - alert: MapgossipApplyLag
        expr: histogram_quantile(0.99, rate(mapgossip_apply_lag_seconds_bucket[5m])) > 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Entries of map {{ $labels.map }} reach {{ $labels.instance }} after {{ $value | humanizeDuration }} (p99)"
          description: "One entry in a hundred is at least that late. Check MapgossipClockOff first, because the lag includes clock offsets. Then check packet loss and round-trip times (mapgossip_rumors_resent_total, mapgossip_member_rtt_seconds), the CPU of both hosts, and mapgossip_rumors_dropped_total: dropped rumors wait for anti-entropy (--sync-interval)."

      - alert: MapgossipRumorsOld
        expr: mapgossip_rumors_oldest_seconds > 30
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "mapgossip on {{ $labels.instance }} could not send an entry for {{ $value | humanizeDuration }}"
          description: "A member receives entries more slowly than they are written: it is slow, overloaded or behind a bad link. `mapgossip status` names members that are not in sync. That member delays no other member, and stays behind until anti-entropy delivers the dropped rumors."

      - alert: MapgossipSyncFails
        expr: rate(mapgossip_sync_failed_total[10m]) > 0.5 * rate(mapgossip_sync_rounds_total[10m]) and rate(mapgossip_sync_rounds_total[10m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Most exchanges of mapgossip on {{ $labels.instance }} with other members fail"
          description: "Anti-entropy repairs what rumors missed, and uses TCP. Check that TCP passes to the port of --bind in both directions: a firewall that passes only UDP causes this alert. The log has details at --log-level debug."

      - alert: MapgossipForeignTraffic
        expr: sum without (reason) (rate(mapgossip_frames_refused_total{reason=~"malformed|stranger"}[5m])) + sum without (reason) (rate(mapgossip_connections_refused_total{reason="protocol"}[5m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "mapgossip on {{ $labels.instance }} gets traffic that is not the cluster's"
          description: "The sender is a port scanner, a member of another version, or an intruder. The log has the addresses at --log-level debug. Let only members reach the port, and encrypt the traffic (--keyring)."
