# make test-alerts
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  # Two members. lb-1 is well, but does not encrypt, and sees that lb-2 is dead; lb-2
  # has every other trouble at once.
  - interval: 1m
    input_series:
      - {series: 'up{job="mapgossip",instance="lb-1"}', values: "1x120"}
      - {series: 'mapgossip_up{job="mapgossip",instance="lb-1"}', values: "1x120"}
      - {series: 'mapgossip_ready{job="mapgossip",instance="lb-1"}', values: "1x120"}
      - {series: 'mapgossip_in_sync{job="mapgossip",instance="lb-1"}', values: "0x120"}
      - {series: 'mapgossip_members{job="mapgossip",instance="lb-1",state="alive"}', values: "1x120"}
      - {series: 'mapgossip_members{job="mapgossip",instance="lb-1",state="dead"}', values: "1x120"}
      - {series: 'mapgossip_member_dead{job="mapgossip",instance="lb-1",member="lb-2"}', values: "1x120"}
      - {series: 'mapgossip_map_purged_entries{job="mapgossip",instance="lb-1",map="acl"}', values: "0x120"}
      - {series: 'mapgossip_map_purged_entries{job="mapgossip",instance="lb-2",map="bans",by="lb-2"}', values: "50x120"}
      - {series: 'mapgossip_state_error{job="mapgossip",instance="lb-1"}', values: "0x120"}
      - {series: 'mapgossip_conflicts{job="mapgossip",instance="lb-1"}', values: "0x120"}
      - {series: 'mapgossip_splits{job="mapgossip",instance="lb-1"}', values: "0x120"}
      - {series: 'mapgossip_clock_offset_seconds{job="mapgossip",instance="lb-1"}', values: "0.002x120"}
      - {series: 'mapgossip_encrypted{job="mapgossip",instance="lb-1"}', values: "0x120"}
      - {series: 'mapgossip_map_bound{job="mapgossip",instance="lb-1",map="flows"}', values: "1x120"}
      - {series: 'mapgossip_map_members{job="mapgossip",instance="lb-1",map="flows"}', values: "1x120"}
      - {series: 'mapgossip_map_error{job="mapgossip",instance="lb-1",map="flows"}', values: "0x120"}
      - {series: 'mapgossip_map_pending_apply{job="mapgossip",instance="lb-1",map="flows"}', values: "3x120"}
      - {series: 'mapgossip_map_tombstones_held_back{job="mapgossip",instance="lb-1",map="flows"}', values: "0x120"}
      - {series: 'mapgossip_map_load_refused{job="mapgossip",instance="lb-1",map="flows"}', values: "0x120"}
      - {series: 'mapgossip_map_program_gone{job="mapgossip",instance="lb-1",map="flows"}', values: "0x120"}
      - {series: 'mapgossip_capture_dropped_total{job="mapgossip",instance="lb-1",map="flows"}', values: "0+60x120"}
      - {series: 'mapgossip_capture_missed_total{job="mapgossip",instance="lb-1",map="flows"}', values: "0+60000x120"} # These are other programs' maps.
      - {series: 'mapgossip_capture_missed_found_total{job="mapgossip",instance="lb-1",map="flows"}', values: "0+60x120"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="lb-1",map="flows",capture="fexit"}', values: "1x120"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="lb-1",map="acl",capture="scan"}', values: "1x120"}
      - {series: 'mapgossip_future_times_refused_total{job="mapgossip",instance="lb-1",map="flows"}', values: "7x120"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="lb-1",map="flows",le="0.001"}', values: "0+600x120"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="lb-1",map="flows",le="4.096"}', values: "0+601x120"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="lb-1",map="flows",le="+Inf"}', values: "0+601x120"}
      - {series: 'mapgossip_rumors_oldest_seconds{job="mapgossip",instance="lb-1"}', values: "0.2x120"}
      - {series: 'mapgossip_sync_rounds_total{job="mapgossip",instance="lb-1"}', values: "0+6x120"}
      - {series: 'mapgossip_sync_failed_total{job="mapgossip",instance="lb-1"}', values: "0+1x120"}
      - {series: 'mapgossip_frames_refused_total{job="mapgossip",instance="lb-1",reason="malformed"}', values: "0x120"}
      - {series: 'mapgossip_frames_refused_total{job="mapgossip",instance="lb-1",reason="stranger"}', values: "0x120"}
      - {series: 'mapgossip_connections_refused_total{job="mapgossip",instance="lb-1",reason="protocol"}', values: "0x120"}

      - {series: 'up{job="mapgossip",instance="lb-2"}', values: "0x120"}
      - {series: 'mapgossip_up{job="mapgossip",instance="lb-2"}', values: "0x120"}
      - {series: 'mapgossip_ready{job="mapgossip",instance="lb-2"}', values: "0x120"}
      - {series: 'mapgossip_in_sync{job="mapgossip",instance="lb-2"}', values: "0x120"}
      - {series: 'mapgossip_members{job="mapgossip",instance="lb-2",state="alive"}', values: "2x120"}
      - {series: 'mapgossip_members{job="mapgossip",instance="lb-2",state="dead"}', values: "0x120"}
      - {series: 'mapgossip_state_error{job="mapgossip",instance="lb-2"}', values: "1x120"}
      - {series: 'mapgossip_conflicts{job="mapgossip",instance="lb-2"}', values: "2x120"}
      - {series: 'mapgossip_splits{job="mapgossip",instance="lb-2"}', values: "1x120"}
      - {series: 'mapgossip_clock_offset_seconds{job="mapgossip",instance="lb-2"}', values: "-7x120"}
      - {series: 'mapgossip_encrypted{job="mapgossip",instance="lb-2"}', values: "1x120"}
      - {series: 'mapgossip_map_bound{job="mapgossip",instance="lb-2",map="acl"}', values: "0x120"}
      - {series: 'mapgossip_map_members{job="mapgossip",instance="lb-2",map="acl"}', values: "1x120"}
      - {series: 'mapgossip_map_members{job="mapgossip",instance="lb-2",map="flows"}', values: "2x120"}
      - {series: 'mapgossip_map_error{job="mapgossip",instance="lb-2",map="acl"}', values: "1x120"}
      - {series: 'mapgossip_map_pending_apply{job="mapgossip",instance="lb-2",map="acl"}', values: "0x120"}
      - {series: 'mapgossip_map_tombstones_held_back{job="mapgossip",instance="lb-2",map="acl"}', values: "1x120"}
      - {series: 'mapgossip_map_load_refused{job="mapgossip",instance="lb-2",map="acl"}', values: "1x120"}
      - {series: 'mapgossip_map_program_gone{job="mapgossip",instance="lb-2",map="flows"}', values: "1x120"}
      - {series: 'mapgossip_map_bound{job="mapgossip",instance="lb-2",map="flows"}', values: "1x120"}
      - {series: 'mapgossip_map_error{job="mapgossip",instance="lb-2",map="flows"}', values: "1x120"}
      - {series: 'mapgossip_map_pending_apply{job="mapgossip",instance="lb-2",map="flows"}', values: "40x120"}
      - {series: 'mapgossip_map_entries{job="mapgossip",instance="lb-1",map="flows"}', values: "900x120"}
      - {series: 'mapgossip_map_max_entries{job="mapgossip",instance="lb-1",map="flows"}', values: "1000x120"}
      - {series: 'mapgossip_map_entries{job="mapgossip",instance="lb-2",map="flows"}', values: "950x120"}
      - {series: 'mapgossip_map_max_entries{job="mapgossip",instance="lb-2",map="flows"}', values: "1000x120"}
      - {series: 'mapgossip_map_entries{job="mapgossip",instance="lb-2",map="cache"}', values: "1000x120"}
      - {series: 'mapgossip_map_max_entries{job="mapgossip",instance="lb-2",map="cache"}', values: "1000x120"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="lb-2",map="cache",type="lru_hash",capture="fexit"}', values: "1x120"}
      - {series: 'mapgossip_map_doubt_seconds{job="mapgossip",instance="lb-1",map="flows"}', values: "0.004x120"}
      - {series: 'mapgossip_map_doubt_seconds{job="mapgossip",instance="lb-2",map="flows"}', values: "40x120"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="lb-1",map="flows"}', values: "0x120"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="lb-2",map="flows"}', values: "1x120"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="lb-2",map="nat"}', values: "1x120"}
      - {series: 'mapgossip_map_all_standby{job="mapgossip",instance="lb-2",map="nat"}', values: "1x120"}
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="lb-1",cluster_id="a"}', values: "1x120"}
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="lb-2",cluster_id="a"}', values: "1x120"}
      - {series: 'mapgossip_map_layouts_differ{job="mapgossip",instance="lb-1",map="flows"}', values: "0x120"}
      - {series: 'mapgossip_map_layouts_differ{job="mapgossip",instance="lb-2",map="peers"}', values: "1x120"}
      - {series: 'mapgossip_map_bound{job="mapgossip",instance="lb-2",map="bans"}', values: "0x120"}
      - {series: 'mapgossip_map_held_back{job="mapgossip",instance="lb-2",map="bans"}', values: "1x120"}
      - {series: 'mapgossip_map_bound{job="mapgossip",instance="lb-2",map="peers"}', values: "1x120"}
      - {series: 'mapgossip_map_error{job="mapgossip",instance="lb-2",map="peers"}', values: "1x120"}
      - {series: 'mapgossip_map_pending_apply{job="mapgossip",instance="lb-2",map="peers"}', values: "0x120"}
      - {series: 'mapgossip_capture_dropped_total{job="mapgossip",instance="lb-2",map="flows"}', values: "0+600x120"}
      - {series: 'mapgossip_capture_missed_found_total{job="mapgossip",instance="lb-2",map="flows"}', values: "0+600x120"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="lb-2",map="flows",capture="scan"}', values: "1x120"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="lb-2",map="acl",capture="scan"}', values: "1x120"}
      - {series: 'mapgossip_future_times_refused_total{job="mapgossip",instance="lb-2",map="flows"}', values: "0+1x120"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="lb-2",map="flows",le="2.048"}', values: "0+60x120"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="lb-2",map="flows",le="4.096"}', values: "0+120x120"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="lb-2",map="flows",le="+Inf"}', values: "0+120x120"}
      - {series: 'mapgossip_rumors_oldest_seconds{job="mapgossip",instance="lb-2"}', values: "90x120"}
      - {series: 'mapgossip_sync_rounds_total{job="mapgossip",instance="lb-2"}', values: "0+6x120"}
      - {series: 'mapgossip_sync_failed_total{job="mapgossip",instance="lb-2"}', values: "0+6x120"}
      - {series: 'mapgossip_frames_refused_total{job="mapgossip",instance="lb-2",reason="malformed"}', values: "0+60x120"}
      - {series: 'mapgossip_frames_refused_total{job="mapgossip",instance="lb-2",reason="stranger"}', values: "0+60x120"}
      - {series: 'mapgossip_connections_refused_total{job="mapgossip",instance="lb-2",reason="protocol"}', values: "0x120"}
    promql_expr_test:
      - eval_time: 110m
        # All that fire, and where.
        expr: count by (alertname, instance, map) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="MapgossipDown",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipStuck",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipNotReady",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipStateNotKept",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipNotInSync",instance="lb-1"}', value: 1}
          - {labels: '{alertname="MapgossipMemberDead"}', value: 1}
          - {labels: '{alertname="MapgossipPurge",map="bans"}', value: 1}
          - {labels: '{alertname="MapgossipConflict",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipSplit",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipClockOff",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipFutureTimes",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipNotEncrypted",instance="lb-1"}', value: 1}
          - {labels: '{alertname="MapgossipMapUnbound",instance="lb-2",map="acl"}', value: 1}
          - {labels: '{alertname="MapgossipMapHeldBack",instance="lb-2",map="bans"}', value: 1}
          - {labels: '{alertname="MapgossipProgramGone",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipLayoutsDiffer",instance="lb-2",map="peers"}', value: 1}
          - {labels: '{alertname="MapgossipMapAlone",instance="lb-2",map="acl"}', value: 1}
          - {labels: '{alertname="MapgossipMapFull",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipMapNearlyFull",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipMapError",instance="lb-2",map="peers"}', value: 1}
          - {labels: '{alertname="MapgossipNoActiveHost",instance="lb-2",map="nat"}', value: 1}
          - {labels: '{alertname="MapgossipTombstonesHeldBack",instance="lb-2",map="acl"}', value: 1}
          - {labels: '{alertname="MapgossipLoadRefused",instance="lb-2",map="acl"}', value: 1}
          - {labels: '{alertname="MapgossipInDoubt",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipCaptureLost",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipScansOnly",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipApplyLag",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipRumorsOld",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipSyncFails",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipForeignTraffic",instance="lb-2"}', value: 1}

  # Three clusters with the same job and map. In a, both hosts are on standby, and neither has hooks.
  # In b, one host is active, and one has hooks. Of c, Prometheus scrapes only the standby.
  - interval: 1m
    input_series:
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="a-1",cluster_id="a"}', values: "1x20"}
      - {series: 'mapgossip_map_all_standby{job="mapgossip",instance="a-1",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="a-1",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="a-1",map="flows",capture="scan"}', values: "1x20"}
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="a-2",cluster_id="a"}', values: "1x20"}
      - {series: 'mapgossip_map_all_standby{job="mapgossip",instance="a-2",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="a-2",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="a-2",map="flows",capture="scan"}', values: "1x20"}

      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="b-1",cluster_id="b"}', values: "1x20"}
      - {series: 'mapgossip_map_all_standby{job="mapgossip",instance="b-1",map="flows"}', values: "0x20"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="b-1",map="flows"}', values: "0x20"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="b-1",map="flows",capture="fexit"}', values: "1x20"}
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="b-2",cluster_id="b"}', values: "1x20"}
      - {series: 'mapgossip_map_all_standby{job="mapgossip",instance="b-2",map="flows"}', values: "0x20"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="b-2",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="b-2",map="flows",capture="scan"}', values: "1x20"}

      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="c-2",cluster_id="c"}', values: "1x20"}
      - {series: 'mapgossip_map_all_standby{job="mapgossip",instance="c-2",map="flows"}', values: "0x20"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="c-2",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="c-2",map="flows",capture="scan"}', values: "1x20"}
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="MapgossipNoActiveHost",instance="a-1"}', value: 1}
          - {labels: '{alertname="MapgossipNoActiveHost",instance="a-2"}', value: 1}
          - {labels: '{alertname="MapgossipScansOnly",instance="b-2"}', value: 1}

  # Cluster a has two masters. In b, the old master goes on standby a moment after a takeover. Cluster c has no roles.
  - interval: 1m
    input_series:
      - {series: 'mapgossip_map_several_active{job="mapgossip",instance="a-1",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_map_several_active{job="mapgossip",instance="a-2",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_map_several_active{job="mapgossip",instance="b-1",map="flows"}', values: "0x9 1 0x9"}
      - {series: 'mapgossip_map_several_active{job="mapgossip",instance="c-1",map="flows"}', values: "0x20"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="c-1",map="flows"}', values: "0x20"}
      - {series: 'mapgossip_map_several_active{job="mapgossip",instance="c-2",map="flows"}', values: "0x20"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="c-2",map="flows"}', values: "0x20"}
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        exp_samples:
          - {labels: '{alertname="MapgossipSeveralActiveHosts",instance="a-1"}', value: 1}
          - {labels: '{alertname="MapgossipSeveralActiveHosts",instance="a-2"}', value: 1}

  # Two releases of the chart on one node have the same job and instance. Pod a is its cluster's only member, is
  # on standby, and gets its few entries late. Pod b is well. Each gets a little foreign traffic.
  - interval: 1m
    input_series:
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="node-1",pod="a",cluster_id="a"}', values: "1x20"}
      - {series: 'mapgossip_members{job="mapgossip",instance="node-1",pod="a",state="alive"}', values: "1x20"}
      - {series: 'mapgossip_map_members{job="mapgossip",instance="node-1",pod="a",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="node-1",pod="a",map="flows",type="lru_hash",capture="scan"}', values: "1x20"}
      - {series: 'mapgossip_map_entries{job="mapgossip",instance="node-1",pod="a",map="flows"}', values: "1000x20"}
      - {series: 'mapgossip_map_max_entries{job="mapgossip",instance="node-1",pod="a",map="flows"}', values: "1000x20"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="node-1",pod="a",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_map_all_standby{job="mapgossip",instance="node-1",pod="a",map="flows"}', values: "1x20"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="node-1",pod="a",map="flows",le="2.048"}', values: "0x20"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="node-1",pod="a",map="flows",le="4.096"}', values: "0+60x20"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="node-1",pod="a",map="flows",le="+Inf"}', values: "0+60x20"}
      - {series: 'mapgossip_frames_refused_total{job="mapgossip",instance="node-1",pod="a",reason="stranger"}', values: "0+40x20"}
      - {series: 'mapgossip_connections_refused_total{job="mapgossip",instance="node-1",pod="a",reason="protocol"}', values: "0x20"}

      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="node-1",pod="b",cluster_id="b"}', values: "1x20"}
      - {series: 'mapgossip_members{job="mapgossip",instance="node-1",pod="b",state="alive"}', values: "3x20"}
      - {series: 'mapgossip_map_members{job="mapgossip",instance="node-1",pod="b",map="flows"}', values: "3x20"}
      - {series: 'mapgossip_map_info{job="mapgossip",instance="node-1",pod="b",map="flows",type="hash",capture="fexit"}', values: "1x20"}
      - {series: 'mapgossip_map_entries{job="mapgossip",instance="node-1",pod="b",map="flows"}', values: "10x20"}
      - {series: 'mapgossip_map_max_entries{job="mapgossip",instance="node-1",pod="b",map="flows"}', values: "1000x20"}
      - {series: 'mapgossip_map_standby{job="mapgossip",instance="node-1",pod="b",map="flows"}', values: "0x20"}
      - {series: 'mapgossip_map_all_standby{job="mapgossip",instance="node-1",pod="b",map="flows"}', values: "0x20"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="node-1",pod="b",map="flows",le="0.001"}', values: "0+60000x20"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="node-1",pod="b",map="flows",le="2.048"}', values: "0+60000x20"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="node-1",pod="b",map="flows",le="4.096"}', values: "0+60000x20"}
      - {series: 'mapgossip_apply_lag_seconds_bucket{job="mapgossip",instance="node-1",pod="b",map="flows",le="+Inf"}', values: "0+60000x20"}
      - {series: 'mapgossip_frames_refused_total{job="mapgossip",instance="node-1",pod="b",reason="stranger"}', values: "0+40x20"}
      - {series: 'mapgossip_connections_refused_total{job="mapgossip",instance="node-1",pod="b",reason="protocol"}', values: "0x20"}
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname, pod) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="MapgossipNoActiveHost",pod="a"}', value: 1}
          - {labels: '{alertname="MapgossipApplyLag",pod="a"}', value: 1}

  # On lb-1, an hourly feed is refused three times, and a ban clears the gauge a minute after each
  # refusal. On lb-2, one load is refused, and none follows. The refusals on lb-3 were long ago.
  - interval: 1m
    input_series:
      - {series: 'mapgossip_loads_refused_total{job="mapgossip",instance="lb-1",map="bans"}', values: "0x9 1x59 2x59 3x120"}
      - {series: 'mapgossip_map_load_refused{job="mapgossip",instance="lb-1",map="bans"}', values: "0x9 1 0x58 1 0x58 1 0x119"}
      - {series: 'mapgossip_loads_refused_total{job="mapgossip",instance="lb-2",map="bans"}', values: "0x9 1x240"}
      - {series: 'mapgossip_map_load_refused{job="mapgossip",instance="lb-2",map="bans"}', values: "0x9 1x240"}
      - {series: 'mapgossip_loads_refused_total{job="mapgossip",instance="lb-3",map="bans"}', values: "5x99 0x150"} # The agent restarts.
      - {series: 'mapgossip_map_load_refused{job="mapgossip",instance="lb-3",map="bans"}', values: "0x250"}
    promql_expr_test:
      - eval_time: 200m
        # Both have fired in each minute since the 25th.
        expr: count_over_time(ALERTS{alertstate="firing"}[200m])
        exp_samples:
          - {labels: '{alertname="MapgossipLoadRefused",alertstate="firing",severity="warning",job="mapgossip",instance="lb-1",map="bans"}', value: 176}
          - {labels: '{alertname="MapgossipLoadRefused",alertstate="firing",severity="warning",job="mapgossip",instance="lb-2",map="bans"}', value: 176}
      - eval_time: 240m
        expr: count by (alertname, instance) (ALERTS)
        exp_samples:
          - {labels: '{alertname="MapgossipLoadRefused",instance="lb-2"}', value: 1}

  # Each dead host has one alert in its cluster, however many members report it. h5 returns in time.
  - interval: 1m
    input_series:
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="a-1",pod="a1",cluster_id="a"}', values: "1x20"}
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="a-2",pod="a2",cluster_id="a"}', values: "1x20"}
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="b-1",pod="b1",cluster_id="b"}', values: "1x20"}
      - {series: 'mapgossip_member_dead{job="mapgossip",instance="a-1",pod="a1",member="h3"}', values: "1x20"}
      - {series: 'mapgossip_member_dead{job="mapgossip",instance="a-2",pod="a2",member="h3"}', values: "1x20"}
      - {series: 'mapgossip_member_dead{job="mapgossip",instance="a-2",pod="a2",member="h4"}', values: "1x20"}
      - {series: 'mapgossip_member_dead{job="mapgossip",instance="a-2",pod="a2",member="h5"}', values: "1x5 0x14"}
      - {series: 'mapgossip_member_dead{job="mapgossip",instance="b-1",pod="b1",member="h3"}', values: "1x20"}
    promql_expr_test:
      - eval_time: 12m
        expr: count by (alertname, cluster_id, member) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="MapgossipMemberDead",cluster_id="a",member="h3"}', value: 1}
          - {labels: '{alertname="MapgossipMemberDead",cluster_id="a",member="h4"}', value: 1}
          - {labels: '{alertname="MapgossipMemberDead",cluster_id="b",member="h3"}', value: 1}

  # The members of a differ about a purge, which is undone after 10 minutes. Cluster b has a purge of
  # its own, and a loader that refills its map at once.
  - interval: 1m
    input_series:
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="a-1",pod="a1",cluster_id="a"}', values: "1x20"}
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="a-2",pod="a2",cluster_id="a"}', values: "1x20"}
      - {series: 'mapgossip_cluster_info{job="mapgossip",instance="b-1",pod="b1",cluster_id="b"}', values: "1x20"}
      - {series: 'mapgossip_map_purged_entries{job="mapgossip",instance="a-1",pod="a1",map="bans",by="h3"}', values: "498x10 stale"}
      - {series: 'mapgossip_map_purged_entries{job="mapgossip",instance="a-2",pod="a2",map="bans",by="h3,h4"}', values: "500x10 stale"}
      - {series: 'mapgossip_map_purged_entries{job="mapgossip",instance="b-1",pod="b1",map="bans",by="h9"}', values: "900x10 stale"}
      - {series: 'mapgossip_map_purged_entries{job="mapgossip",instance="b-1",pod="b1",map="acl",by="h9"}', values: "_x5 30 stale"}
    alert_rule_test:
      - eval_time: 5m
        alertname: MapgossipPurge
        exp_alerts:
          - exp_labels: {severity: critical, job: mapgossip, cluster_id: a, map: bans}
            exp_annotations:
              summary: "500 entries of map bans were deleted or overwritten on all hosts, by h3,h4"
              description: &purge "Most of the map was deleted or overwritten within a minute. If that was a mistake, stop the program that did it. `mapgossip status` on any member names the authors, and prints the `mapgossip undo` command that restores the entries."
          - exp_labels: {severity: critical, job: mapgossip, cluster_id: b, map: bans}
            exp_annotations:
              summary: "900 entries of map bans were deleted or overwritten on all hosts, by h9"
              description: *purge
      - {eval_time: 12m, alertname: MapgossipPurge, exp_alerts: []}
