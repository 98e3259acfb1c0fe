# Alert rules for mapgossip. They take the scrape job to be named "mapgossip":
#
#   scrape_configs:
#     - job_name: mapgossip
#       static_configs: [{targets: ["lb-1:7948", "lb-2:7948"]}]
#
# That is the port of --metrics in deploy/agent.yaml. It has no authentication: let only
# Prometheus reach it.
#
# One Prometheus may scrape several clusters, even with the same job and instance, as two releases
# of the chart on one node have. So a rule keeps all labels of a target: it joins with "ignoring"
# and sums with "without". Only agents of earlier releases are compared with all agents of their job.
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
          description: "The agent is down, or its --metrics address can't be reached. While it is down the maps of this host stay as they are, and what is written there spreads when it is back. Look at `systemctl status mapgossip` and its log: exit code 2 is a wrong configuration, 3 a kernel or privileges that can't do it; `mapgossip agent --check` with the same flags says what is missing."

      - alert: MapgossipStuck
        expr: mapgossip_up == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "mapgossip on {{ $labels.instance }} does not answer"
          description: "The process runs, but merged nothing and wrote nothing for longer than a scrape waits. An agent that hangs ends after 30 s and is started again; its log then has a line 'the agent hangs' and the stacks of all goroutines, for the bug report. Look for a disk under --state-dir that hangs, and for a host without CPU to spare."

      - alert: MapgossipNotReady
        expr: mapgossip_ready == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "mapgossip on {{ $labels.instance }} is not ready for 5 minutes"
          description: "Its maps do not hold what the cluster knows. /readyz and `mapgossip status` say what is missing: a map that is not there, one that the cluster refuses, or seeds (--join) that do not answer."

      - alert: MapgossipStateNotKept
        expr: mapgossip_state_error == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "mapgossip on {{ $labels.instance }} can't write its state directory"
          description: "Replication goes on, but a restart begins without versions: what was deleted elsewhere meanwhile can't be told from what is new here. `mapgossip status` has the error. Make room on the disk under --state-dir, or mend its permissions; it is tried again by itself."

      # The cluster

      - alert: MapgossipNotInSync
        expr: mapgossip_in_sync == 0 and mapgossip_ready == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "mapgossip on {{ $labels.instance }} is not in sync for 5 minutes"
          description: "If a host died now, no other one could carry all of its traffic. A member is gone and expected back, lacks a map, has other entries, its kernel map does not hold all of them, or all hosts are on standby. `mapgossip status` names the member, the reason and what to do; `mapgossip diff NAME MEMBER` lists the keys. A member that is gone for good: `mapgossip remove MEMBER`."

      - alert: MapgossipMemberDead
        expr: mapgossip_members{state="dead"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} members are dead for mapgossip on {{ $labels.instance }}"
          description: "They went without leaving: crashed, or cut off. `mapgossip members` names them. Look whether their agents run, and whether TCP and UDP of --bind pass both ways. A member stops counting when the DNS name of a seed no longer lists it, at the latest after --forget-after; `mapgossip remove MEMBER` ends the wait at once."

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
          description: "It differs from most other members' clocks. Of two writes to a key the later one wins by these clocks, so this host wins or loses wrongly; from --max-clock-skew (5 s) on its entries are put off. Look at `chronyc tracking` or `timedatectl` there, and let NTP correct it."

      - alert: MapgossipFutureTimes
        expr: rate(mapgossip_future_times_refused_total[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "mapgossip on {{ $labels.instance }} puts off entries of map {{ $labels.map }} that come from the future"
          description: "A member's clock is ahead by more than --max-clock-skew: what it writes is taken only when time has caught up. `mapgossip maps` names the member; mend its clock, or this host's if it is the one that is behind (MapgossipClockOff)."

      - alert: MapgossipNotEncrypted
        expr: mapgossip_encrypted == 0
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "mapgossip on {{ $labels.instance }} does not encrypt"
          description: "Whoever reaches its port can read and change replicated maps. Make a key by `mapgossip keygen`, give it to all members by --keyring, and restart all of them. On a network that nobody else is on, leave this rule out."

      # Maps

      - alert: MapgossipMapUnbound
        expr: mapgossip_map_bound == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Map {{ $labels.map }} is not bound on {{ $labels.instance }}"
          description: "The target leads to no map, or to one of other sizes; nothing is captured or written. Start the loader that pins it, or mend --map; it is bound by itself as soon as it is there. `mapgossip maps` has the error."

      - alert: MapgossipLayoutsDiffer
        expr: mapgossip_map_layouts_differ == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Hosts have different layouts of map {{ $labels.map }}, seen by {{ $labels.instance }}"
          description: "Entries pass only between hosts whose map has the same type and sizes. That is normal while a new release of your program comes to one host after the other; after an hour it has probably stopped half-way. `mapgossip maps` says which hosts have which layout. Bring the same release of the program to all of them."

      - alert: MapgossipMapAlone
        expr: mapgossip_map_members < 2 and ignoring (map, state) mapgossip_members{state="alive"} > 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "No other member has map {{ $labels.map }} of {{ $labels.instance }}"
          description: "The map is not replicated. Its name in --map is probably misspelled, here or on the others: `mapgossip maps` names the one that was meant. If the other members have it in their configuration, too, start the program that loads it there."

      - alert: MapgossipMapFull
        expr: mapgossip_map_pending_apply > 0 and mapgossip_map_error == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} entries of map {{ $labels.map }} are not in the kernel of {{ $labels.instance }}"
          description: "The kernel refuses to write them: the map is full or frozen, or they name a network interface that this host does not have. `mapgossip maps` has the error. They are kept, and go in when that ends. Load a full map with more max_entries, as many as on the largest member, or let the program delete what it does not need."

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
          description: "It is bound, but capture failed, or entries from the future wait. `mapgossip maps` has the sentence, and it says what to do."

      - alert: MapgossipNoActiveHost
        # The second part is for releases without all_standby.
        expr: mapgossip_map_all_standby == 1 or (mapgossip_map_standby == 1 unless mapgossip_map_all_standby unless on (job, map) mapgossip_map_standby == 0)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "All hosts are on standby for map {{ $labels.map }}, {{ $labels.instance }} is one of them"
          description: "The host that gets the traffic lacks the entries of other hosts in its kernel map. Run `mapgossip takeover` on the host that has the address. Then find out why keepalived did not do it: run the script in its notify line by hand."

      - alert: MapgossipTombstonesHeldBack
        expr: mapgossip_map_tombstones_held_back == 1
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "Deletes of map {{ $labels.map }} wait for a member, on {{ $labels.instance }}"
          description: "They are remembered, in memory, until every member has them. `mapgossip maps` names the member, or the seed that was never reached. Start it again; or, if it is gone for good, `mapgossip remove MEMBER`, or take the seed from --join. Else it ends with --forget-after."

      - alert: MapgossipInDoubt
        expr: mapgossip_map_doubt_seconds > 5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Changes of map {{ $labels.map }} on {{ $labels.instance }} are in doubt for {{ $value | humanizeDuration }}"
          description: "The agent does not know yet which of the latest writes of some keys came last. Until then, deleted entries can still be there, and new ones can be missing. Either the host has no CPU to spare for the agent, or a writer stands still in the middle of its write: look at load, at steal time and for 'rcu' in the kernel's log."

      - alert: MapgossipCaptureLost
        expr: rate(mapgossip_capture_dropped_total[5m]) + rate(mapgossip_capture_missed_total[5m]) > 10
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} changes a second of map {{ $labels.map }} escape capture on {{ $labels.instance }}"
          description: "A scan finds them, within seconds and stamped later than they were made. Dropped ones found the ring full: give the agent more CPU. Missed ones were skipped by the kernel, which happens on preemptible kernels under load. If it stays so, a shorter --scan-interval makes them spread sooner."

      - alert: MapgossipScansOnly
        # The last part is for releases without cluster_info.
        expr: mapgossip_map_info{capture="scan"} * ignoring (map, type, capture, direction, cluster_id) group_left (cluster_id) mapgossip_cluster_info and on (cluster_id, map) mapgossip_map_info{capture=~"fexit|fentry"} * ignoring (map, type, capture, direction, cluster_id) group_left (cluster_id) mapgossip_cluster_info or (mapgossip_map_info{capture="scan"} unless ignoring (map, type, capture, direction, cluster_id) mapgossip_cluster_info and on (job, map) mapgossip_map_info{capture=~"fexit|fentry"})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no hooks for map {{ $labels.map }}, and other members do"
          description: "It finds changes by a scan each second, so others see them up to a second later, and it takes more CPU. `mapgossip maps` says why, and what to do."

      # Spread

      - alert: MapgossipApplyLag
        expr: histogram_quantile(0.99, rate(mapgossip_apply_lag_seconds_bucket[5m])) > 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Entries of map {{ $labels.map }} reach {{ $labels.instance }} after {{ $value | humanizeDuration }} (p99)"
          description: "One in a hundred is late by that much or more. Look at MapgossipClockOff first: the clocks are in it. Then at losses and round-trip times (mapgossip_rumors_resent_total, mapgossip_member_rtt_seconds), at CPU of both hosts, and at mapgossip_rumors_dropped_total: what is dropped waits for anti-entropy (--sync-interval)."

      - alert: MapgossipRumorsOld
        expr: mapgossip_rumors_oldest_seconds > 30
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "mapgossip on {{ $labels.instance }} could not send an entry for {{ $value | humanizeDuration }}"
          description: "A member does not take what it is sent as fast as it is written: slow, overloaded or behind a bad link. `mapgossip status` names members that are not in sync. Nobody else waits for it, and anti-entropy brings it what is given up, but it is behind until then."

      - alert: MapgossipSyncFails
        expr: rate(mapgossip_sync_failed_total[10m]) > 0.5 * rate(mapgossip_sync_rounds_total[10m]) and rate(mapgossip_sync_rounds_total[10m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Most exchanges of mapgossip on {{ $labels.instance }} with other members fail"
          description: "Anti-entropy is what mends all that rumors missed. It goes over TCP: look whether the port of --bind passes both ways between the hosts (a firewall that passes UDP alone looks like this), and into the log at --log-level debug."

      - alert: MapgossipForeignTraffic
        expr: sum without (reason) (rate(mapgossip_frames_refused_total{reason=~"malformed|stranger"}[5m])) + sum without (reason) (rate(mapgossip_connections_refused_total{reason="protocol"}[5m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "mapgossip on {{ $labels.instance }} gets traffic that is not the cluster's"
          description: "A port scan, a member of another version, or somebody who should not be there. The log at --log-level debug has addresses. Let only members reach the port, and encrypt (--keyring)."
