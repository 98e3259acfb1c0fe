//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"
)

// errRows: some rows could not be measured. The table says which.
var errRows = errors.New("some rows could not be measured")

// line is one line of the table. goal may be empty.
type line struct {
	what, result, yardstick, ratio, goal string
	met                                  bool
	why                                  string // the goal is this one, or is missed; may be empty
}

// row measures one or more lines.
type row struct {
	name    string
	measure func(*bench) ([]line, error)
}

// rows returns the rows in the order of the table. Later rows use results of
// earlier ones.
func rows() []row {
	return []row{
		{"pipe", pipeRow},
		{"agents", agentsRow},
		{"hot", hotRow},
		{"latency", latencyRow},
		{"busy", busyRow},
		{"redis", redisRow},
		{"conntrackd", conntrackdRow},
		{"crash", crashRow},
		{"exchange", exchangeRow},
		{"join", joinRow},
		{"firstfill", firstFillRow},
		{"takeover", takeoverRow},
		{"refill", refillRow},
		{"load", loadRow},
		{"renew", renewRow},
		{"list", listRow},
		{"filter", filterRow},
		{"churn", churnRow},
		{"tombstones", tombstonesRow},
		{"restart", restartRow},
		{"differ", differRow},
		{"idle", idleRow},
		{"refresh", refreshRow},
		{"inplace", inPlaceRow},
		{"busymap", busyMapRow},
		{"counters", countersRow},
		{"joincounts", joinCountsRow},
		{"maps", mapsRow},
		{"packets", packetsRow},
		{"numbers", numbersRow},
		{"katran", katranRow},
		{"merge", mergeRow},
		{"members", membersRow},
		{"crowd", crowdRow},
		{"writers", writersRow},
		{"serf", serfRow},
		{"hooks", hooksRow},
	}
}

const format = "%-34s  %-50s  %-36s  %6s  %-34s  %s\n"

// measure prints the table. A missed goal is not an error.
func measure(ctx context.Context, o options, out io.Writer) error {
	b := &bench{options: o}
	began := time.Now()
	fmt.Fprintf(out, "%s\n%s; %d entries of %d + %d bytes; CPU is writer + reader\n\n", machine(), began.UTC().Format(time.DateTime), o.entries, keyBytes, valueBytes)
	fmt.Fprintf(out, format, "what", "result", "yardstick", "ratio", "goal", "verdict")
	failed := false
	for _, r := range rows() {
		if !o.run.MatchString(r.name) || ctx.Err() != nil {
			continue
		}
		lines, err := r.measure(b)
		for _, l := range lines {
			fmt.Fprintf(out, format, l.what, l.result, dash(l.yardstick), dash(l.ratio), dash(l.goal), l.verdict())
			if l.why != "" {
				fmt.Fprintf(out, "    %s\n", l.why)
			}
		}
		if err != nil {
			failed = true
			fmt.Fprintf(out, "%-34s  FAILED: %v\n", r.name, err)
		}
	}
	err := b.close()
	if err != nil {
		failed = true
		fmt.Fprintf(out, "%-34s  FAILED: %v\n", "end", err)
	}
	fmt.Fprintf(out, "\ntook %v\n", time.Since(began).Round(time.Second))
	if failed || ctx.Err() != nil {
		return errRows
	}
	return nil
}

func (l line) verdict() string {
	switch {
	case l.goal == "":
		return "-"
	case l.met:
		return "OK"
	}
	return "MISSED"
}

func dash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}

// rate formats entries per second.
func rate(entries uint64, took time.Duration) string {
	return fmt.Sprintf("%.0f k/s", float64(entries)/took.Seconds()/1e3)
}

// each formats the time for one of n, in µs.
func each(total time.Duration, n uint64) string {
	return fmt.Sprintf("%.2f", float64(total)/float64(n)/1e3)
}

// size formats a number of bytes.
func size(bytes uint64) string {
	switch {
	case bytes >= 10<<20:
		return fmt.Sprintf("%.1f MiB", float64(bytes)/(1<<20))
	case bytes >= 10<<10:
		return fmt.Sprintf("%.1f KiB", float64(bytes)/(1<<10))
	}
	return fmt.Sprintf("%d B", bytes)
}

func ratio(a, b float64) string { return fmt.Sprintf("%.2f", a/b) }

func ms(d time.Duration) string { return fmt.Sprintf("%.2f ms", float64(d)/1e6) }
