//go:build linux

package main

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
)

// ethernetBytes is the size of the header that a socket filter does not see.
const ethernetBytes = 14

// packetProgram changes the element of a packet's client in place, through the pointer of a lookup.
// The key is the client's number, padded with zeros to at most keyBytes.
type packetProgram struct{ *ebpf.Program }

// newPacketProgram loads a program for m. The instructions of change find the value's address in R7.
func newPacketProgram(m *ebpf.Map, change asm.Instructions) (packetProgram, error) {
	fromPacket := asm.Instructions{asm.Mov.Reg(asm.R6, asm.R1), asm.LoadAbs(0, asm.Word)}
	return loadPacketProgram(m, fromPacket, change)
}

// newRoundProgram is newPacketProgram for clients that take turns, whatever the packet says. So one
// system call can run it for all clients. Their number must not be a multiple of busyStride.
func newRoundProgram(m *ebpf.Map, clients int32, change asm.Instructions) (packetProgram, error) {
	latest, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: 1})
	if err != nil {
		return packetProgram{}, fmt.Errorf("create the map for the latest client: %w", err)
	}
	defer latest.Close() // The program keeps the map.
	inTurn := asm.Instructions{
		asm.LoadMapValue(asm.R6, latest.FD(), 0),
		asm.LoadMem(asm.R0, asm.R6, 0, asm.DWord),
		asm.Add.Imm(asm.R0, busyStride),
		asm.Mod.Imm(asm.R0, clients),
		asm.StoreMem(asm.R6, 0, asm.R0, asm.DWord),
	}
	return loadPacketProgram(m, inTurn, change)
}

// loadPacketProgram loads a program whose first instructions put the client's number into R0.
func loadPacketProgram(m *ebpf.Map, client, change asm.Instructions) (packetProgram, error) {
	lookUp := asm.Instructions{
		asm.StoreMem(asm.RFP, -keyBytes, asm.R0, asm.DWord),
		asm.Mov.Imm(asm.R0, 0),
		asm.StoreMem(asm.RFP, -keyBytes+8, asm.R0, asm.DWord),
		asm.LoadMapPtr(asm.R1, m.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, -keyBytes),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, "done"),
		asm.Mov.Reg(asm.R7, asm.R0),
	}
	done := asm.Instructions{asm.Mov.Imm(asm.R0, 0).WithSymbol("done"), asm.Return()}
	p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SocketFilter, License: "GPL", Instructions: slices.Concat(client, lookUp, change, done)})
	if err != nil {
		return packetProgram{}, fmt.Errorf("load the program that handles packets: %w", err)
	}
	return packetProgram{p}, nil
}

// addOne counts a packet. Only a program can add atomically, as it must while the agent adds the other
// host's counts.
func addOne(offset int32) asm.Instructions {
	return asm.Instructions{asm.Add.Imm(asm.R7, offset), asm.Mov.Imm(asm.R1, 1), asm.StoreXAdd(asm.R7, asm.R1, asm.DWord)}
}

// storeTime notes the time of a packet.
func storeTime(offset int16) asm.Instructions {
	return asm.Instructions{asm.FnKtimeGetNs.Call(), asm.StoreMem(asm.R7, offset, asm.R0, asm.DWord)}
}

// packet runs the program for one packet of a client.
func (p packetProgram) packet(client uint32) error {
	_, err := p.Run(&ebpf.RunOptions{Data: binary.BigEndian.AppendUint32(make([]byte, ethernetBytes, ethernetBytes+4), client)})
	return err
}

// round runs a program of newRoundProgram for one packet of each client.
func (p packetProgram) round(clients uint32) error {
	_, err := p.Run(&ebpf.RunOptions{Data: make([]byte, ethernetBytes), Repeat: clients})
	return err
}
