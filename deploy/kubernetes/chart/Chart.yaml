apiVersion: v2
name: mapgossip
description: Copies eBPF maps between nodes as they change
type: application
version: 0.10.0
appVersion: 0.10.0
home: https://github.com/mapgossip/mapgossip
