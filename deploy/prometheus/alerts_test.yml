# promtool test rules deploy/prometheus/alerts_test.yml
#
# Two members. lb-1 is well, but does not encrypt, and sees that lb-2 is dead; lb-2
# has every other trouble at once.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="mapgossip",instance="lb-1"}', values: "1x120"}
      - {series: 'mapgossip_up{job="mapgossip",instance="lb-1"}', values: "1x120"}
      - {series: 'mapgossip_ready{job="mapgossip",instance="lb-1"}', values: "1x120"}
      - {series: 'mapgossip_in_sync{job="mapgossip",instance="lb-1"}', values: "0x120"}
      - {series: 'mapgossip_members{job="mapgossip",instance="lb-1",state="alive"}', values: "1x120"}
      - {series: 'mapgossip_members{job="mapgossip",instance="lb-1",state="dead"}', values: "1x120"}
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
      - {series: 'mapgossip_capture_dropped_total{job="mapgossip",instance="lb-1",map="flows"}', values: "0+60x120"}
      - {series: 'mapgossip_capture_missed_total{job="mapgossip",instance="lb-1",map="flows"}', values: "0+60x120"}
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
      - {series: 'mapgossip_map_layouts_differ{job="mapgossip",instance="lb-1",map="flows"}', values: "0x120"}
      - {series: 'mapgossip_map_layouts_differ{job="mapgossip",instance="lb-2",map="peers"}', values: "1x120"}
      - {series: 'mapgossip_map_bound{job="mapgossip",instance="lb-2",map="peers"}', values: "1x120"}
      - {series: 'mapgossip_map_error{job="mapgossip",instance="lb-2",map="peers"}', values: "1x120"}
      - {series: 'mapgossip_map_pending_apply{job="mapgossip",instance="lb-2",map="peers"}', values: "0x120"}
      - {series: 'mapgossip_capture_dropped_total{job="mapgossip",instance="lb-2",map="flows"}', values: "0+600x120"}
      - {series: 'mapgossip_capture_missed_total{job="mapgossip",instance="lb-2",map="flows"}', values: "0+600x120"}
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
          - {labels: '{alertname="MapgossipMemberDead",instance="lb-1"}', value: 1}
          - {labels: '{alertname="MapgossipConflict",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipSplit",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipClockOff",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipFutureTimes",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipNotEncrypted",instance="lb-1"}', value: 1}
          - {labels: '{alertname="MapgossipMapUnbound",instance="lb-2",map="acl"}', value: 1}
          - {labels: '{alertname="MapgossipLayoutsDiffer",instance="lb-2",map="peers"}', value: 1}
          - {labels: '{alertname="MapgossipMapAlone",instance="lb-2",map="acl"}', value: 1}
          - {labels: '{alertname="MapgossipMapFull",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipMapNearlyFull",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipMapError",instance="lb-2",map="peers"}', value: 1}
          - {labels: '{alertname="MapgossipNoActiveHost",instance="lb-2",map="nat"}', value: 1}
          - {labels: '{alertname="MapgossipTombstonesHeldBack",instance="lb-2",map="acl"}', value: 1}
          - {labels: '{alertname="MapgossipInDoubt",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipCaptureLost",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipScansOnly",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipApplyLag",instance="lb-2",map="flows"}', value: 1}
          - {labels: '{alertname="MapgossipRumorsOld",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipSyncFails",instance="lb-2"}', value: 1}
          - {labels: '{alertname="MapgossipForeignTraffic",instance="lb-2"}', value: 1}
