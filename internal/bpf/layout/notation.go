package layout

import (
	"strings"
)

// notation says how to write bytes if their kind alone does not tell.
type notation uint8

const (
	plain  notation = iota
	ipv4            // 4 bytes in memory order, which is network order
	ipv6            // 16 bytes
	mac             // 6 bytes
	text            // quoted, without zeros at the end
	digits          // hexadecimal
)

// notation returns the notation of a value in a field with that name. In C,
// addresses are mostly plain integers, so the name decides. If a program stores
// an address in host byte order, it is shown backwards.
func (l *Layout) notation(name string) notation {
	if n, is := l.declaredNotation(); is {
		return n
	}
	if name == "" {
		name = l.Type
	}
	switch l.Kind {
	case Int:
		if l.Bytes == 4 && !l.Signed && isAddress(name) {
			return ipv4
		}
	case Struct, Union:
		switch {
		case l.Type == "struct in_addr" && l.Bytes == 4:
			return ipv4
		case (l.Type == "struct in6_addr" || l.Type == "union v6addr") && l.Bytes == 16:
			return ipv6
		case l.Type == "union macaddr" && l.Bytes == 6:
			return mac
		}
	case Array:
		return l.arrayNotation(name)
	case Bytes:
		return digits
	}
	return plain
}

func (l *Layout) arrayNotation(name string) notation {
	e := l.Element
	switch {
	case e.Kind == Char:
		return text
	case e.Kind != Int || e.Signed:
		return plain
	case l.Bytes == 16 && isAddress(name):
		return ipv6
	case l.Bytes == 4 && e.Bytes == 1 && isAddress(name):
		return ipv4
	case l.Bytes == 6 && (e.Bytes == 1 || isMAC(name)):
		return mac
	case e.Bytes == 1:
		return digits
	}
	return plain
}

// isAddress looks at the last word of a name that is no qualifier. It accepts
// saddr, dst_ip, ip4 and addr_src, but not addr_len or skip.
func isAddress(name string) bool {
	for left := strings.ToLower(name); left != ""; {
		separator := max(strings.LastIndexByte(left, '_'), strings.LastIndexByte(left, ' '))
		word := left[separator+1:]
		left = left[:max(separator, 0)]
		word = strings.TrimSuffix(strings.TrimRightFunc(word, isDigit), "v")
		switch word {
		case "", "be", "n", "net", "src", "dst", "source", "dest", "local", "remote", "peer":
			continue
		case "address":
			return true
		}
		if before, is := strings.CutSuffix(word, "ip"); is {
			return isSide(before)
		}
		return strings.HasSuffix(word, "addr")
	}
	return false
}

// isSide reports whether people write this word before "ip". It rejects the
// beginnings of chip, skip and flip.
func isSide(word string) bool {
	switch word {
	case "", "s", "d", "v", "r", "l", "p", "c", "src", "dst", "source", "dest", "client", "server", "local", "remote",
		"peer", "node", "pod", "host", "nat", "snat", "dnat", "lb", "gw", "gateway", "service", "svc", "backend", "public",
		"private", "ext", "int", "inner", "outer", "tunnel", "my", "own", "virtual", "real", "router", "floating":
		return true
	}
	return false
}

// isPort accepts port, dport, src_port, dstPort and port_min, but not transport or report.
func isPort(name string) bool {
	for word := range strings.SplitSeq(strings.ToLower(name), "_") {
		before, is := strings.CutSuffix(strings.TrimRightFunc(word, isDigit), "port")
		if is && (isSide(before) || before == "tcp" || before == "udp" || before == "l4") {
			return true
		}
	}
	return false
}

func isMAC(name string) bool {
	name = strings.ToLower(name)
	return strings.Contains(name, "mac") || name == "h_dest" || name == "h_source"
}

// isPadding reports whether a field with that name is left out while it is
// zero.
func isPadding(name string) bool {
	name = strings.TrimRightFunc(strings.Trim(name, "_"), isDigit)
	return strings.EqualFold(name, "pad") || strings.EqualFold(name, "padding")
}

func isDigit(r rune) bool { return '0' <= r && r <= '9' }
