// This file encodes lines in journald's native protocol and in the syslog formats.

package logdriver

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/driver"
)

// MaxLineBytes is the length at which a line is split into several messages, as in Docker.
const MaxLineBytes = 16 << 10

// Line is a line of a task's output.
type Line struct {
	Text    []byte // without the newline; at most MaxLineBytes
	Time    time.Time
	Stderr  bool
	Partial bool // the next line of the stream continues it
}

// severity returns the syslog severity: err for stderr, and info for stdout.
func (l Line) severity() int {
	if l.Stderr {
		return 3
	}
	return 6
}

// An encoder appends the message for a line to a buffer.
type encoder func([]byte, Line) []byte

func journalEncoder(t driver.LogTarget) encoder {
	var common []byte
	for _, name := range slices.Sorted(maps.Keys(t.Fields)) {
		common = appendJournalField(common, strings.ToUpper(name), []byte(t.Fields[name]))
	}
	common = appendJournalField(common, "CONTAINER_TAG", []byte(t.Tag))
	common = appendJournalField(common, "SYSLOG_IDENTIFIER", []byte(t.Tag))
	return func(b []byte, l Line) []byte {
		b = appendJournalField(append(b, common...), "MESSAGE", l.Text)
		b = fmt.Appendf(b, "PRIORITY=%d\nSYSLOG_TIMESTAMP=%s\n", l.severity(), l.Time.UTC().Format(time.RFC3339Nano))
		if l.Partial {
			b = append(b, "CONTAINER_PARTIAL_MESSAGE=true\n"...)
		}
		return b
	}
}

// appendJournalField uses the form with a length, in which a value cannot start another field.
func appendJournalField(b []byte, name string, value []byte) []byte {
	b = binary.LittleEndian.AppendUint64(append(append(b, name...), '\n'), uint64(len(value)))
	return append(append(b, value...), '\n')
}

// structuredDataID names the fields in RFC 5424 messages. 32473 is the enterprise number that RFC 5612
// reserves, so it collides with no vendor's.
const structuredDataID = "cluster@32473"

func syslogEncoder(t driver.LogTarget, s settings, hostname string, pid int) encoder {
	hostname = headerWord(hostname, 255)
	var version, layout, header string
	switch s.format {
	case rfc5424, rfc5424Micro:
		version, layout = "1 ", time.RFC3339
		if s.format == rfc5424Micro {
			layout = "2006-01-02T15:04:05.000000Z07:00"
		}
		header = fmt.Sprintf(" %s %s %d %s %s ", hostname, headerWord(t.Tag, 48), pid, headerWord(t.Tag, 32), structuredData(t.Fields))
	case rfc3164:
		layout, header = time.Stamp, fmt.Sprintf(" %s %s[%d]: ", hostname, headerWord(t.Tag, maxTagBytes), pid)
	default:
		layout, header = time.Stamp, fmt.Sprintf(" %s[%d]: ", headerWord(t.Tag, maxTagBytes), pid)
	}
	countsOctets := s.endpoint.scheme == "tcp+tls" && version != "" // RFC 5425
	return func(b []byte, l Line) []byte {
		start := len(b)
		b = l.Time.AppendFormat(fmt.Appendf(b, "<%d>%s", s.facility<<3|l.severity(), version), layout)
		b = append(append(b, header...), escapeNUL(l.Text)...)
		if countsOctets {
			return slices.Insert(b, start, []byte(strconv.Itoa(len(b)-start)+" ")...)
		}
		return append(b, '\n')
	}
}

// escapeNUL replaces each NUL, which some receivers take for the end of a message. It uses spaces if
// the escapes would exceed MaxLineBytes, because the message must fit in a UDP datagram.
func escapeNUL(text []byte) []byte {
	if escaped := bytes.ReplaceAll(text, []byte{0}, []byte("#000")); len(escaped) <= MaxLineBytes {
		return escaped
	}
	return bytes.ReplaceAll(text, []byte{0}, []byte{' '})
}

// headerWord returns text as a field of a syslog header: printable ASCII without spaces.
func headerWord(text string, limit int) string {
	text = strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' {
			return '_'
		}
		return r
	}, text)
	return cmp.Or(text[:min(len(text), limit)], "-")
}

func structuredData(fields map[string]string) string {
	escape := strings.NewReplacer(`"`, `\"`, `\`, `\\`, `]`, `\]`, "\n", " ", "\x00", " ")
	text := "[" + structuredDataID
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		text += fmt.Sprintf(` %s="%s"`, headerWord(name, 32), escape.Replace(strings.ToValidUTF8(fields[name], "\uFFFD")))
	}
	return text + "]"
}
