program: bpftrace, the counts and sums of a script
source: github.com/bpftrace/bpftrace
versions: "0.17 to 0.23"
checked: Debian's 0.17.0 and 0.23.2 ran with agents, and the code that they make for each aggregation was read
notes: |
  The map @requests has the target name:AT_requests. The kernel keeps 12 characters after the @, and no other script
  on the host may use the same ones. Run the same script on all hosts.
  count(), sum(), avg(), stats(), hist() and lhist() add up. The agent holds min() and max() back.
  Use no key that belongs to one host, such as pid or kstack.
  clear() and zero() reset no total, and can lose the last counts. 'mapgossip put NAME KEY 0 --counters' resets one on all hosts.
maps:
  - name: AT_*
    fields: {value: count up}
    options: {percpu: sum, loader: fresh, events: update}
