package main

import (
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
)

const (
	churnTick   = 5 * time.Millisecond
	churnSays   = 5 * time.Second
	churnBehind = 200 * time.Millisecond // a writer that is later than this does not catch up

	sharedShare = 4 // one of this many writes goes to a shared key
	toldFaults  = 10
	keptHistory = 4 // writes that the report lists for each key
)

// churnReport is printed by a churn as one line of JSON.
type churnReport struct {
	Writes  int               `json:"writes"`  // acknowledged, deletes included
	Deletes int               `json:"deletes"` // part of Writes: deletes that found the key
	Seconds float64           `json:"seconds"`
	Last    map[string]string `json:"last"`   // last acknowledged write: hex key to hex value, empty after a delete
	Faults  int               `json:"faults"` // own keys that were not as this churn had left them
	Told    []string          `json:"told"`   // the first of these faults

	History map[string][]keyWrite `json:"history"` // by hex key: its latest writes, oldest first
}

// keyWrite is one acknowledged write.
type keyWrite struct {
	At    time.Time `json:"at"`
	Value string    `json:"value"` // hex; empty for a delete
}

// churnPlan says what a churn writes.
type churnPlan struct {
	writer  int // number of this writer, from 1
	keys    int // keys that only this writer writes
	shared  int // keys that all writers write
	rate    int // writes a second
	deletes int // percent of the writes
}

// churn writes to keys of its own and to keys that all writers share. SIGUSR1
// pauses it and makes it print a report; the next SIGUSR1 continues. SIGTERM
// makes it report and end.
//
// No value is written twice: it is the writer's number and a count. A key is an
// index and the number of the writer that owns it (0: shared), 4 bytes each.
// The kernel checks each write to an own key, because it is an update of an
// existing key or an insert of a new one.
type churn struct {
	churnPlan
	m      *ebpf.Map
	random *rand.Rand
	report churnReport
}

func runChurn(out, progress io.Writer, m *ebpf.Map, plan churnPlan) error {
	if m.KeySize() != 8 || m.ValueSize() != 16 {
		return fmt.Errorf("churn: want keys of 8 and values of 16 bytes, have %d and %d", m.KeySize(), m.ValueSize())
	}
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGUSR1)
	c := &churn{
		churnPlan: plan, m: m,
		random: rand.New(rand.NewPCG(uint64(plan.writer), 0)),
		report: churnReport{Last: make(map[string]string), History: make(map[string][]keyWrite)},
	}
	for {
		s, err := c.writeUntil(signals, progress)
		if err == nil {
			err = json.NewEncoder(out).Encode(c.report)
		}
		if err != nil || s == syscall.SIGTERM || <-signals == syscall.SIGTERM {
			return err
		}
	}
}

// writeUntil writes until a signal arrives, and returns that signal.
func (c *churn) writeUntil(signals <-chan os.Signal, progress io.Writer) (os.Signal, error) {
	tick := time.NewTicker(churnTick)
	defer tick.Stop()
	begin := time.Now()
	due, last, said := 0.0, begin, begin
	for {
		now := time.Now()
		due = min(due+now.Sub(last).Seconds(), churnBehind.Seconds())
		c.report.Seconds += now.Sub(last).Seconds()
		last = now
		for ; due > 0 && len(signals) == 0; due -= 1 / float64(c.rate) {
			if err := c.write(); err != nil {
				return nil, fmt.Errorf("write %d: %w", c.report.Writes, err)
			}
		}
		if now.Sub(said) >= churnSays {
			fmt.Fprintf(progress, "%d writes in %.0f s\n", c.report.Writes, c.report.Seconds)
			said = now
		}
		select {
		case <-tick.C:
		case s := <-signals:
			return s, nil
		}
	}
}

func (c *churn) write() error {
	owner, index := uint32(c.writer), c.random.IntN(c.keys)
	if c.random.IntN(sharedShare) == 0 {
		owner, index = 0, c.random.IntN(c.shared)
	}
	key := binary.LittleEndian.AppendUint32(nil, uint32(index))
	key = binary.LittleEndian.AppendUint32(key, owner)
	value := binary.LittleEndian.AppendUint64(nil, uint64(c.writer))
	value = binary.LittleEndian.AppendUint64(value, uint64(c.report.Writes+1))
	name, content := hex.EncodeToString(key), ""
	left := c.report.Last[name] != "" // an own key that exists
	var err error
	if c.random.IntN(100) < c.deletes {
		if err = c.m.Delete(key); errors.Is(err, ebpf.ErrKeyNotExist) {
			if owner != 0 && left {
				c.fault(name, "is gone")
				c.report.Last[name] = ""
			}
			return nil
		}
		if err == nil && owner != 0 && !left {
			c.fault(name, "was there again")
		}
		c.report.Deletes++
	} else {
		content = hex.EncodeToString(value)
		flags := ebpf.UpdateAny
		switch {
		case owner == 0:
		case left:
			flags = ebpf.UpdateExist
		default:
			flags = ebpf.UpdateNoExist
		}
		err = c.m.Update(key, value, flags)
		if owner != 0 && (errors.Is(err, ebpf.ErrKeyExist) || errors.Is(err, ebpf.ErrKeyNotExist)) {
			c.fault(name, err.Error())
			err = c.m.Put(key, value)
		}
	}
	if err != nil {
		return err
	}
	c.report.Writes++
	c.report.Last[name] = content
	history := c.report.History[name]
	if len(history) == keptHistory {
		history = slices.Delete(history, 0, 1)
	}
	c.report.History[name] = append(history, keyWrite{time.Now().UTC(), content})
	return nil
}

// fault notes that an own key is not as this churn left it.
func (c *churn) fault(key, what string) {
	c.report.Faults++
	if len(c.report.Told) < toldFaults {
		c.report.Told = append(c.report.Told, fmt.Sprintf("%s: key %s, left as %q: %s", time.Now().UTC().Format(time.RFC3339Nano), key, c.report.Last[key], what))
	}
}

// dump prints all elements as JSON: hex key to hex value.
func dump(out io.Writer, m *ebpf.Map) error {
	elements := make(map[string]string)
	var key, value []byte
	it := m.Iterate()
	for it.Next(&key, &value) {
		elements[hex.EncodeToString(key)] = hex.EncodeToString(value)
	}
	if err := it.Err(); err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(elements)
}
