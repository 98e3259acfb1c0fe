program: bpftrace, the counts and sums of a script
source: github.com/bpftrace/bpftrace
versions: "0.17"
checked: Debian's 0.17.0 ran with three agents, and the code that it makes for each aggregation was read
notes: |
  The map @requests has the target name:AT_requests. The kernel keeps 12 characters after the @, and no other script
  on the host may use the same ones. Run the same script on all hosts.
  count(), sum(), avg(), stats(), hist() and lhist() add up. The agent holds min() and max() back.
  Give sum(), avg() and stats() no negative numbers, and use no key that belongs to one host, such as pid or kstack.
  clear(), zero() and delete() lower no total. 'mapgossip put NAME KEY 0 --counters' resets one on all hosts.
maps:
  - name: AT_*
    value_bytes: 8
    members: {value: "value[0:8]"}
    fields: {value: count up}
    options: {percpu: sum, loader: fresh, events: update}
