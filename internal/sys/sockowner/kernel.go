package sockowner

import (
	"bufio"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// These types mirror inet_diag_sockid, inet_diag_req_v2 and inet_diag_msg of linux/inet_diag.h.
type (
	diagID struct {
		LocalPort, RemotePort [2]byte
		Local, Remote         [16]byte
		_                     uint32
		Cookie                uint64
	}
	diagRequest struct {
		Header           unix.NlMsghdr
		Family, Protocol uint8
		_                [6]byte
		ID               diagID
	}
	diagReply struct {
		Header        unix.NlMsghdr
		Family, State uint8
		_             [2]byte
		ID            diagID
		_             [3]uint32
		UID, Inode    uint32
	}
)

// queryDiag returns the socket that would receive a packet from remote to local. It never blocks on the
// reply. netlink.SocketGet is no substitute: it walks all sockets, and compares only their ports.
func queryDiag(local, remote netip.AddrPort) (socket, error) {
	request := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, ID: diagID{Cookie: math.MaxUint64}}
	request.Header = unix.NlMsghdr{Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	if local.Addr().Is4() {
		request.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(request.ID.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(request.ID.RemotePort[:], remote.Port())
	copy(request.ID.Local[:], local.Addr().AsSlice())
	copy(request.ID.Remote[:], remote.Addr().AsSlice())
	message, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return socket{}, err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return socket{}, err
	}
	defer unix.Close(fd)
	if err := unix.Sendto(fd, message, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return socket{}, err
	}
	message = make([]byte, binary.Size(diagReply{}))
	n, err := unix.Read(fd, message) // The kernel has queued its reply during sendto(2).
	if err != nil {
		return socket{}, err
	}
	return parseReply(message[:n])
}

func parseReply(message []byte) (socket, error) {
	var r diagReply
	if _, err := binary.Decode(message, binary.NativeEndian, &r); err != nil || r.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
		return socket{}, errors.New("the kernel has no such socket, or no module tcp_diag")
	}
	address := func(ip [16]byte, port [2]byte) netip.AddrPort {
		addr := netip.AddrFrom16(ip).Unmap()
		if r.Family == unix.AF_INET {
			addr = netip.AddrFrom4([4]byte(ip[:4]))
		}
		return netip.AddrPortFrom(addr, binary.BigEndian.Uint16(port[:]))
	}
	return socket{address(r.ID.Local, r.ID.LocalPort), address(r.ID.Remote, r.ID.RemotePort), r.State, r.UID, uint64(r.Inode)}, nil
}

// searchProc returns the TCP sockets that match. It reads below /proc/self, which systemd's
// ProcSubset=pid leaves visible.
func searchProc(matches func(socket) bool) (found []socket) {
	for _, path := range []string{"/proc/self/net/tcp", "/proc/self/net/tcp6"} {
		file, err := os.Open(path)
		if err != nil {
			continue
		}
		for rows := bufio.NewScanner(file); rows.Scan(); {
			if s, ok := parseRow(rows.Text()); ok && matches(s) {
				found = append(found, s)
			}
		}
		file.Close()
	}
	return found
}

func parseRow(row string) (socket, bool) {
	columns := strings.Fields(row)
	if len(columns) < 10 {
		return socket{}, false
	}
	local, remote := parseAddress(columns[1]), parseAddress(columns[2])
	state, errState := strconv.ParseUint(columns[3], 16, 8)
	uid, errUID := strconv.ParseUint(columns[7], 10, 32)
	inode, errInode := strconv.ParseUint(columns[9], 10, 64)
	return socket{local, remote, uint8(state), uint32(uid), inode},
		local.IsValid() && remote.IsValid() && errors.Join(errState, errUID, errInode) == nil
}

// parseAddress reads ADDRESS:PORT in hex, or returns the zero value. The kernel prints each 32 bits of
// the address as a number in the host's byte order.
func parseAddress(text string) netip.AddrPort {
	ipText, portText, _ := strings.Cut(text, ":")
	ip, errIP := hex.DecodeString(ipText)
	port, errPort := strconv.ParseUint(portText, 16, 16)
	for word := ip; len(word) >= 4; word = word[4:] {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	addr, ok := netip.AddrFromSlice(ip)
	if !ok || errIP != nil || errPort != nil {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(addr.Unmap(), uint16(port))
}
