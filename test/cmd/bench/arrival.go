//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
)

// arrival lets the kernel note when a map gets a value: a program looks for it at the end of each
// system call. A thread that polls would take the CPU from those whose time it measures, but not
// from conntrackd, which has real-time priority.
type arrival struct {
	awaited *ebpf.Map // of one awaitedValue
	link    link.Link
}

type awaitedValue struct {
	Key   key
	Value uint64 // its first bytes
	At    uint64 // CLOCK_MONOTONIC; 0: it has not arrived
}

func watchArrivals(target *kernelMap) (_ *arrival, err error) {
	a := new(arrival)
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("watch what arrives in a map: %w", err), a.close())
		}
	}()
	if a.awaited, err = ebpf.NewMap(&ebpf.MapSpec{
		Type: ebpf.Array, KeySize: 4, ValueSize: uint32(unsafe.Sizeof(awaitedValue{})), MaxEntries: 1,
		Contents: []ebpf.MapKV{{Key: uint32(0), Value: awaitedValue{At: 1}}}, // nothing is awaited
	}); err != nil {
		return nil, err
	}
	const value, at = int16(unsafe.Offsetof(awaitedValue{}.Value)), int16(unsafe.Offsetof(awaitedValue{}.At))
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.RawTracepoint, License: "GPL", Instructions: append(asm.Instructions{
		asm.LoadMapValue(asm.R6, a.awaited.FD(), 0),
		asm.LoadMem(asm.R0, asm.R6, at, asm.DWord),
		asm.JNE.Imm(asm.R0, 0, "end"),
		asm.LoadMapPtr(asm.R1, target.m.FD()),
		asm.Mov.Reg(asm.R2, asm.R6),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, "end"),
		asm.LoadMem(asm.R0, asm.R0, 0, asm.DWord),
		asm.LoadMem(asm.R1, asm.R6, value, asm.DWord),
		asm.JNE.Reg(asm.R0, asm.R1, "end"),
		asm.FnKtimeGetNs.Call(),
		asm.StoreMem(asm.R6, at, asm.R0, asm.DWord),
	}, endInstructions()...)})
	if err != nil {
		return nil, err
	}
	defer program.Close() // the link keeps it
	a.link, err = link.AttachRawTracepoint(link.RawTracepointOptions{Name: "sys_exit", Program: program})
	return a, err
}

// expect says what is to arrive next.
func (a *arrival) expect(k key, v value) error {
	return a.awaited.Put(uint32(0), awaitedValue{Key: k, Value: binary.NativeEndian.Uint64(v[:])})
}

// at returns when it arrived; 0: not yet.
func (a *arrival) at() (time.Duration, error) {
	var v awaitedValue
	err := a.awaited.Lookup(uint32(0), &v)
	return time.Duration(v.At), err
}

func (a *arrival) close() error {
	if a == nil {
		return nil
	}
	err := a.awaited.Close() // it may be nil
	if a.link != nil {
		err = errors.Join(err, a.link.Close())
	}
	return err
}
